package store

import (
	"crypto/rand"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
)

func TestAFlushDoesNotSpanALargeKeySpace(t *testing.T) {
	for oldBytes, want := range map[int]int64{largeSpaceBytes / 2: 1, largeSpaceBytes: 2} {
		p, err := OpenPebble("db", Options{FS: NewMemoryFS()})
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		flush := func(size int, toLowest bool, keys ...string) {
			b, value := p.NewBatch(), make([]byte, size)
			rand.Read(value)
			for _, key := range keys {
				b.Set(AppendKey(nil, 1, []byte(key)), value)
			}
			if _, err := p.Commit(b, false); err != nil {
				t.Fatal(err)
			}
			if err := p.Sink(toLowest); err != nil {
				t.Fatal(err)
			}
		}
		flush(oldBytes, true, "j1")
		flush(1, false, "e2", "j", "j2", "t2", "x2")
		if got := p.db.Metrics().Levels[0].TablesCount; got != want {
			t.Errorf("above %d bytes of jobs, a flush wrote %d tables, want %d", oldBytes, got, want)
		}
	}
}

func TestTheNumberOfBoundariesIsLimited(t *testing.T) {
	for shards, want := range map[int]int{maxBoundaries: maxBoundaries, maxBoundaries + 1: 0} {
		tables := make([]pebble.SSTableInfo, shards)
		for i := range tables {
			key := AppendKey(nil, uint32(i), []byte("t"))
			tables[i].Smallest.UserKey, tables[i].Largest.UserKey, tables[i].Size = key, key, largeSpaceBytes
		}
		if got := len(largeSpaces([][]pebble.SSTableInfo{tables})); got != want {
			t.Errorf("%d equal key spaces have %d boundaries, want %d", shards, got, want)
		}
	}
}

func TestTablesOfTimersAndReadyRowsAreBoundaries(t *testing.T) {
	table := func(key string, size uint64) (info pebble.SSTableInfo) {
		info.Smallest.UserKey, info.Size = AppendKey(nil, 1, []byte(key)), size
		return info
	}
	base := []pebble.SSTableInfo{table("j1", l0TableBytes), table("r1", l0TableBytes), table("r2", l0TableBytes-1), table("t1", l0TableBytes)}
	got := queueTables([][]pebble.SSTableInfo{{table("t0", l0TableBytes)}, nil, base, {table("t2", l0TableBytes)}})
	if want := []string{string(base[1].Smallest.UserKey), string(base[3].Smallest.UserKey)}; !slices.Equal(got, want) {
		t.Errorf("the boundaries are %q, want %q", got, want)
	}
	if got := len(queueTables([][]pebble.SSTableInfo{nil, slices.Repeat(base[3:], maxBoundaries+1)})); got != maxBoundaries {
		t.Errorf("there are %d boundaries, want %d", got, maxBoundaries)
	}
}
