package store

import (
	"crypto/rand"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// What waits in a table's buffer is written by each call that Pebble relies on, or that call fails.
func TestATableIsWrittenBeforeItIsSynced(t *testing.T) {
	for name, end := range map[string]func(vfs.File) error{
		"sync": vfs.File.Sync, "sync of data": vfs.File.SyncData, "close": vfs.File.Close,
		"sync of a part": func(f vfs.File) error { _, err := f.SyncTo(1); return err },
	} {
		for _, failure := range []error{nil, errorfs.ErrInjected} {
			writes := 0
			fs := tableBuffers{FS: errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind != errorfs.OpFileWrite {
					if op.Kind != errorfs.OpCreate && writes == 0 {
						t.Errorf("%s comes before the write", name)
					}
					return nil
				}
				writes++
				return failure
			}))}
			f, err := fs.Create("1.sst", vfs.WriteCategoryUnspecified)
			for i := 0; i < 10 && err == nil; i++ {
				_, err = f.Write(make([]byte, 4096))
			}
			if err != nil {
				t.Fatal(err)
			}
			if err := end(f); !errors.Is(err, failure) || writes != 1 {
				t.Errorf("%s: %v after %d writes; want %v after one", name, err, writes, failure)
			}
		}
	}
}

// Compactions rest while they are asked to yield, and flushes do not.
func TestOnlyCompactionsYieldAndOnlyForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, err := OpenPebble("db", Options{FS: NewMemoryFS()})
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		writes := func(category vfs.DiskWriteCategory) time.Duration {
			began := time.Now()
			f, err := p.fs.Create("table.sst", category)
			for i := 0; i < 3*tableBufferBytes/4096 && err == nil; i++ {
				_, err = f.Write(make([]byte, 4096))
			}
			if err != nil {
				t.Fatal(err)
			}
			if err := f.Close(); err != nil {
				t.Fatal(err)
			}
			return time.Since(began)
		}
		p.Yield()
		if flush, compaction := writes("pebble-memtable-flush"), writes(compactionWrites); flush != 0 || compaction != 2*yieldSleep {
			t.Errorf("a flush took %v, a compaction %v", flush, compaction)
		}
		time.Sleep(yieldFor) // virtual: this is synctest's clock
		if took := writes(compactionWrites); took != 0 || p.Metrics().Yielded != 2*yieldSleep {
			t.Errorf("afterwards a compaction took %v; %v are counted", took, p.Metrics().Yielded)
		}
	})
}

// Pebble does not export what it calls the writes of a compaction.
func TestPebblesCompactionsYield(t *testing.T) {
	p, err := OpenPebble("db", Options{FS: NewMemoryFS()})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	for _, key := range []string{"a", "z", "b", "y"} { // two tables that overlap
		b, value := p.NewBatch(), make([]byte, tableBufferBytes)
		rand.Read(value)
		b.Set([]byte(key), value)
		_, err := p.Commit(b, false)
		if err == nil && key > "b" {
			err = p.db.Flush()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	p.yieldUntil.Store(new(time.Now().Add(time.Hour)))
	if err := p.db.Compact(t.Context(), []byte("a"), []byte("zz"), false); err != nil || p.Metrics().Yielded == 0 {
		t.Errorf("compacted with %v, and yielded for %v", err, p.Metrics().Yielded)
	}
}
