package backupcheck

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/backup"
)

const payloadBytes = 64 << 10

// payloads is a shard of random payloads without jobs, which fsm.Check reports. It calls after with each payload that it has passed on.
type payloads struct {
	backup.Source
	count int
	after func(i int, payload []byte) error
}

func (payloads) Description() backup.Description {
	return backup.Description{Slots: make([]uint32, fsm.Slots)}
}

func (p payloads) ReadShard(_ context.Context, _ uint32, fn func(key, value []byte) error) error {
	payload := make([]byte, payloadBytes)
	for i := range p.count {
		_, _ = rand.Read(payload)
		if err := errors.Join(fn(fsm.BlobKey("t", fmt.Sprintf("%05d", i), 0, 1), payload), p.after(i, payload)); err != nil {
			return err
		}
	}
	return nil
}

func liveHeap() uint64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return stats.HeapAlloc
}

func TestAShardIsHeldOnDiskEncryptedAndNotInMemory(t *testing.T) {
	const count, maxGrowth = 512, 8 << 20
	dir := t.TempDir()
	var marker []byte
	var early, checking uint64
	source := payloads{count: count, after: func(i int, payload []byte) error {
		if i == count/4 {
			marker, early = bytes.Clone(payload[100:132]), liveHeap()
		}
		return nil
	}}
	stored := 0
	err := Shard(t.Context(), source, backup.Shard{}, Options{TempDir: dir, OnViolation: func(string, []byte, string) {
		if checking != 0 {
			return
		}
		checking = liveHeap()
		_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
			content, _ := os.ReadFile(path) // the total shows that the tables were read
			if stored += len(content); bytes.Contains(content, marker) {
				t.Errorf("%s is not encrypted", path)
			}
			return nil
		})
	}})
	if err != nil || stored < count*payloadBytes || checking > early+maxGrowth {
		t.Errorf("%d bytes were on disk, and the heap went from %d to %d bytes: %v", stored, early, checking, err)
	}
	if err := os.Remove(dir); err != nil {
		t.Errorf("the temporary store remains: %v", err)
	}
}

func TestAnUnfinishedCheckFailsAndRemovesItsStore(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for _, c := range []struct{ read, want error }{{fs.ErrClosed, fs.ErrClosed}, {nil, context.Canceled}} {
		dir, source := t.TempDir(), payloads{count: 3, after: func(int, []byte) error { return c.read }}
		err := Shard(ctx, source, backup.Shard{}, Options{TempDir: dir, OnViolation: func(string, []byte, string) { cancel() }})
		if left := os.Remove(dir); !errors.Is(err, c.want) || left != nil {
			t.Errorf("%v, want %v; removing the directory: %v", err, c.want, left)
		}
	}
}
