// Without cgo, and in some runs under the race detector, Pebble keeps its memtables and cache on the Go heap.

//go:build cgo && !race

package restore

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/carillon-scheduler/carillon/backup/archive"
)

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
	err := CheckShard(t.Context(), source, archive.Shard{}, CheckOptions{TempDir: dir, OnViolation: func(string, []byte, string) {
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
