package store_test

import (
	"errors"
	"io"
	"runtime"
	"sync"
	"testing"

	"github.com/carillon-scheduler/carillon/store"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// startClosing calls Close on another goroutine and returns when the engine refuses new calls.
func startClosing(engine *store.Pebble) <-chan error {
	closed := make(chan error, 1)
	go func() { closed <- engine.Close() }()
	for {
		if _, _, err := engine.Get([]byte("row")); err != nil {
			return closed
		}
		runtime.Gosched()
	}
}

func TestCloseInterruptsAScanAndWaitsForItsIteratorAndSnapshot(t *testing.T) {
	engine := openPebble(t, vfs.NewMem(), nil)
	commitRows(t, engine, 0, 10, 10)
	snapshot, err := engine.NewSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	it, err := snapshot.NewIter(nil, nil)
	if err != nil || !it.First() {
		t.Fatalf("no first row: %v", err)
	}
	closed := startClosing(engine)
	if key := string(it.Key()); key != "row000000" {
		t.Errorf("the current row became %q", key)
	}
	if it.Next() || it.Valid() || it.First() || it.Find([]byte("row000001")) || !errors.Is(it.Error(), store.ErrClosed) {
		t.Errorf("the scan goes on, or ends with the error %v", it.Error())
	}
	if _, _, err := snapshot.Get([]byte("row000001")); !errors.Is(err, store.ErrClosed) {
		t.Errorf("get from the snapshot: %v", err)
	}
	for _, user := range []struct {
		io.Closer
		want error
	}{{it, store.ErrClosed}, {snapshot, nil}} {
		if len(closed) > 0 {
			t.Fatalf("Close returned while a %T was open: %v", user.Closer, <-closed)
		}
		if err := user.Close(); !errors.Is(err, user.want) {
			t.Errorf("close %T: %v, want %v", user.Closer, err, user.want)
		}
	}
	if err := <-closed; err != nil {
		t.Error(err)
	}
}

func TestCallsThatRaceWithCloseEndWithErrClosed(t *testing.T) {
	engine := openPebble(t, vfs.NewMem(), nil)
	commitRows(t, engine, 0, 200, 1_000)
	var started, users sync.WaitGroup
	for name, call := range map[string]func() error{
		"get": func() error { _, _, err := engine.Get([]byte("row000007")); return err },
		"scan": func() error {
			shard, _, _ := store.SplitKey([]byte("row000001"))
			r := store.NewReader(engine, shard)
			r.Scan(nil, nil, func(_, _ []byte) bool { return true })
			return r.Err()
		},
		"commit": func() error {
			b := engine.NewBatch()
			b.Set([]byte("other"), nil)
			wait, err := engine.Commit(b, true)
			if err != nil {
				return err
			}
			return wait()
		},
		"figures": func() error {
			engine.Metrics()
			engine.Yield()
			_, err := engine.DiskBytes([]byte("a"), []byte("z"))
			return err
		},
	} {
		started.Add(1)
		users.Go(func() {
			err := call()
			started.Done()
			for err == nil {
				err = call()
			}
			if again := call(); !errors.Is(err, store.ErrClosed) || !errors.Is(again, store.ErrClosed) {
				t.Errorf("%s: %v, then %v", name, err, again)
			}
		})
	}
	started.Wait()
	mustClose(t, engine)
	users.Wait()
	engine.Yield()
	if m := engine.Metrics(); m != (store.Metrics{}) {
		t.Errorf("metrics of a closed engine: %+v", m)
	}
}
