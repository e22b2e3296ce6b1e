package store_test

import (
	"bytes"
	"testing"

	"pgregory.net/rapid"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/store"
)

func timerNumber(n int) []byte { return []byte{keys.KindTimer, byte(n >> 8), byte(n)} }

// shardWithTimers returns a shard that has n timers of 100 bytes, and a function that commits its writes.
func shardWithTimers(t rapid.TB, cache *store.Cache, n int) (*store.Shard, func()) {
	engine := store.OpenMemory()
	shard := store.NewShard(engine, 1, cache)
	commit := func() {
		write(t, engine, func(b store.Batch) {
			if err := shard.Flush(b); err != nil {
				t.Fatal(err)
			}
		})
		shard.Committed()
	}
	for i := range n {
		shard.Set(timerNumber(i), bytes.Repeat([]byte{byte(i)}, 100))
	}
	commit()
	return shard, commit
}

func TestReadTimersChangesNoResult(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const n = 40
		budget := rapid.Int64Range(0, 12_000).Draw(t, "budget")
		cache := store.NewCache(budget, keys.KindReady)
		shard, commit := shardWithTimers(t, cache, n)
		key := func(t *rapid.T) []byte { return timerNumber(rapid.IntRange(0, n).Draw(t, "key")) }
		t.Repeat(map[string]func(*rapid.T){
			"read":         func(t *rapid.T) { shard.ReadTimers(key(t), key(t), rapid.IntRange(1, n).Draw(t, "n")) },
			"set":          func(t *rapid.T) { shard.Set(key(t), make([]byte, rapid.IntRange(0, 300).Draw(t, "size"))) },
			"delete":       func(t *rapid.T) { shard.Delete(key(t)) },
			"delete range": func(t *rapid.T) { shard.DeleteRange(key(t), key(t)) },
			"commit":       func(*rapid.T) { commit() },
			"": func(t *rapid.T) {
				scanned := map[string][]byte{}
				shard.Scan(nil, nil, func(key, value []byte) bool {
					scanned[string(key)] = value
					return true
				})
				for i := range n + 1 {
					want, exists := scanned[string(timerNumber(i))]
					if got, ok := shard.Get(timerNumber(i)); ok != exists || !bytes.Equal(got, want) {
						t.Fatalf("timer %d: got %q, %t; want %q, %t", i, got, ok, want, exists)
					}
				}
				if cache.Bytes() > budget/2 {
					t.Fatalf("the timers take %d of %d bytes", cache.Bytes(), budget)
				}
			},
		})
		if shard.Release(); cache.Bytes() != 0 {
			t.Fatalf("a released shard keeps %d bytes", cache.Bytes())
		}
	})
}

func TestTimersThatArePickedOutOfOrderAreReadOnce(t *testing.T) {
	const n, flows = 2000, 10
	cache := store.NewCache(1<<10, keys.KindReady).WithTimerBudget(1 << 19)
	shard, commit := shardWithTimers(t, cache, n)
	for flow := range flows {
		shard.ReadTimers(timerNumber(flow), timerNumber(n-flows+flow), n/flows)
		for i := flow; i < n; i += flows {
			if _, ok := shard.Get(timerNumber(i)); !ok {
				t.Fatalf("timer %d is missing", i)
			}
			shard.Delete(timerNumber(i))
		}
		commit()
	}
	if c := shard.Counters(); c.Gets != 0 || c.ScannedRows != n || cache.Bytes() != 0 {
		t.Errorf("%d gets, %d rows scanned, and %d bytes left in the cache", c.Gets, c.ScannedRows, cache.Bytes())
	}
}
