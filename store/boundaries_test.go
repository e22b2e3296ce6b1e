package store

import (
	"crypto/rand"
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
		flush(oldBytes, true, "t1")
		flush(1, false, "e2", "j2", "t", "t2", "x2")
		if got := p.db.Metrics().Levels[0].TablesCount; got != want {
			t.Errorf("above %d bytes of timers, a flush wrote %d tables, want %d", oldBytes, got, want)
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
