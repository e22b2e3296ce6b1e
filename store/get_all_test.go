package store_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/store"
)

// storeEveryThird returns 1,000 keys, of which every third is stored with its key as its value, and the next with an empty value.
func storeEveryThird(t *testing.T, engine store.Engine) (keys [][]byte) {
	writer := store.NewShard(engine, 1, store.NewCache(0))
	for i := range 1000 {
		key := fmt.Sprint("row", i)
		keys = append(keys, []byte(key))
		switch i % 3 {
		case 0:
			set(writer, key, key)
		case 1:
			set(writer, key, "")
		}
	}
	commit(t, engine, writer)
	return keys
}

func TestALongListIsReadAheadOnceAndCompletely(t *testing.T) {
	engine := store.OpenMemory()
	keys := storeEveryThird(t, engine)
	shard := store.NewShard(engine, 1, store.NewCache(0))
	shard.NoteMissing(slices.Values(keys))
	for i, key := range keys {
		want := ""
		if i%3 == 0 {
			want = string(key)
		}
		if value, ok := shard.Get(key); string(value) != want || ok != (i%3 < 2) {
			t.Fatalf("row %s has the value %q, and exists: %t", key, value, ok)
		}
	}
	if gets := shard.Counters().Gets; gets != uint64(len(keys)) {
		t.Errorf("%d reads of the engine for %d rows", gets, len(keys))
	}
	if err := engine.Close(); err != nil { // It fails if an iterator is still open.
		t.Error(err)
	}
}

func TestAnErrorInALongListIsReported(t *testing.T) {
	engine := store.OpenMemory()
	keys := storeEveryThird(t, engine)
	shard := store.NewShard(engine, 1, store.NewCache(0))
	broken := errors.New("the disk has failed")
	engine.Fail(broken)
	shard.NoteMissing(slices.Values(keys))
	if !errors.Is(shard.Err(), broken) {
		t.Errorf("the shard's error is %v", shard.Err())
	}
}
