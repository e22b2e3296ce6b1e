package restore

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"testing"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/fsm/keys"
)

const payloadBytes = 64 << 10

// payloads is a shard of random payloads without jobs, which check.Shard reports. It calls after with each payload that it has passed on.
type payloads struct {
	archive.Source
	count int
	after func(i int, payload []byte) error
}

func (payloads) Description() archive.Description {
	return archive.Description{Slots: make([]uint32, keys.Slots)}
}

func (p payloads) ReadShard(_ context.Context, _ uint32, fn func(key, value []byte) error) error {
	payload := make([]byte, payloadBytes)
	for i := range p.count {
		_, _ = rand.Read(payload)
		if err := errors.Join(fn(keys.Blob("t", fmt.Sprintf("%05d", i), 0, 1), payload), p.after(i, payload)); err != nil {
			return err
		}
	}
	return nil
}

func TestAnUnfinishedCheckFailsAndRemovesItsStore(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	for _, c := range []struct{ read, want error }{{fs.ErrClosed, fs.ErrClosed}, {nil, context.Canceled}} {
		dir, source := t.TempDir(), payloads{count: 3, after: func(int, []byte) error { return c.read }}
		err := CheckShard(ctx, source, archive.Shard{}, CheckOptions{TempDir: dir, OnViolation: func(string, []byte, string) { cancel() }})
		if left := os.Remove(dir); !errors.Is(err, c.want) || left != nil {
			t.Errorf("%v, want %v; removing the directory: %v", err, c.want, left)
		}
	}
}
