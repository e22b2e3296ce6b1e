package store_test

import (
	"fmt"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// readyKey returns the i-th key of a backlog that is spread evenly over the streams.
func readyKey(i, streams int) []byte {
	return keys.Ready(&storagev1.Execution{
		Tenant: fmt.Sprint("t", i%streams), JobId: "j", Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, NominalMs: int64(i + 1),
		Template: &storagev1.Template{Queue: "q"},
	})
}

func TestReadsPerClaimDoNotGrowWithTheBacklog(t *testing.T) {
	const claims = 4000
	for _, c := range []struct{ streams, backlog, rowsPerSeek int }{{1, 2000, 25}, {1, 8000, 25}, {20, 2000, 8}, {20, 8000, 8}, {100, 8000, 2}} {
		engine := store.OpenMemory()
		shard := store.NewShard(engine, 1, store.NewCache(256<<10, keys.KindReady, keys.KindLeased)) // about 1,000 rows
		for i := range c.backlog + claims {
			shard.Set(readyKey(i, c.streams), fmt.Append(nil, i))
			if oldest := i - c.backlog; oldest >= 0 {
				key := readyKey(oldest, c.streams)
				if value, _ := shard.Get(key); string(value) != fmt.Sprint(oldest) {
					t.Fatalf("%+v: row %d is %q", c, oldest, value)
				}
				shard.Delete(key)
			}
			if i%50 == 0 {
				commit(t, engine, shard)
			}
		}
		if n := shard.Counters(); int(n.Gets+n.Scans) > claims/c.rowsPerSeek || n.ScannedRows > claims*3/2 {
			t.Errorf("%+v: %d claims cost %+v", c, claims, n)
		}
	}
}

func TestReadingAheadDoesNotUndoUncommittedWrites(t *testing.T) {
	engine := store.OpenMemory()
	shard := store.NewShard(engine, 1, store.NewCache(1<<20))
	for i := range 3 {
		shard.Set(readyKey(i, 1), []byte("old"))
	}
	commit(t, engine, shard)
	shard.Forget()
	shard.Delete(readyKey(1, 1))
	shard.Set(readyKey(2, 1), []byte("new"))
	for range 2 {
		for i, want := range []string{"old", "", "new"} {
			if value, _ := shard.Get(readyKey(i, 1)); string(value) != want {
				t.Errorf("row %d is %q, want %q", i, value, want)
			}
		}
		commit(t, engine, shard)
	}
}
