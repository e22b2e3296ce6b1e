package store

import (
	"bytes"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/carillon-scheduler/carillon/fsm/keys"
)

const (
	// keySpaceLen is the length of the prefix that names a key space: one kind of row in one shard.
	keySpaceLen = prefixLen + 1
	// A key space is large if it has largeSpaceBytes and 1/maxBoundaries of the store. Each boundary adds a file and its fsync to
	// a flush, which a store with many small shards could not afford.
	largeSpaceBytes = 4 << 20
	maxBoundaries   = 256
)

// tableBoundaries makes Pebble end a table before each large key space.
//
// Most new rows go near the end of their key space: events, timers, history, and jobs with generated ids. A table with both the
// newest jobs and the newest timers would span all the older timers, and compacting it would rewrite them:
//
//	new table             [new jobs ...................... new timers]
//	level below [old jobs]          [old timers][old timers]
//
// Timers and ready executions are deleted at one end of their key space and added further on. A table with both would span the whole
// backlog, so these spaces also have a boundary before each table of the level below.
//
// Boundaries affect only the cost of compactions. They are not stored, and may change at any time.
type tableBoundaries struct {
	// db is nil while the database is being opened.
	db atomic.Pointer[pebble.DB]
	// current is cleared by each flush, inside Pebble's lock.
	current atomic.Bool

	mu     sync.Mutex
	starts []string
}

func (b *tableBoundaries) install(settings *pebble.Options) {
	settings.Experimental.SpanPolicyFunc = func(first []byte) (pebble.SpanPolicy, []byte, error) {
		end, err := b.after(first)
		return pebble.SpanPolicy{}, end, err
	}
	settings.AddEventListener(pebble.EventListener{FlushEnd: func(pebble.FlushInfo) { b.current.Store(false) }})
}

// after returns the first boundary after key, or nil. Flushes and compactions call it without Pebble's lock, and the database
// stays open until they end.
func (b *tableBoundaries) after(key []byte) ([]byte, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if db := b.db.Load(); db != nil && !b.current.Swap(true) {
		levels, err := db.SSTables()
		if err != nil {
			return nil, err
		}
		b.starts = append(largeSpaces(levels), queueTables(levels)...)
		slices.Sort(b.starts)
	}
	for _, start := range b.starts {
		if start > string(key) {
			return []byte(start), nil
		}
	}
	return nil, nil
}

// largeSpaces returns the prefixes of the large key spaces in order. It counts only the tables that lie within one key space,
// since only those can be spared a compaction.
func largeSpaces(levels [][]pebble.SSTableInfo) (starts []string) {
	sizes, total := map[string]uint64{}, uint64(0)
	for _, tables := range levels {
		for i := range tables {
			t := &tables[i]
			total += t.Size
			if first := t.Smallest.UserKey; len(first) >= keySpaceLen && bytes.HasPrefix(t.Largest.UserKey, first[:keySpaceLen]) {
				sizes[string(first[:keySpaceLen])] += t.Size
			}
		}
	}
	for start, size := range sizes {
		if size >= largeSpaceBytes && size*maxBoundaries >= total {
			starts = append(starts, start)
		}
	}
	slices.Sort(starts)
	return starts
}

// queueTables returns the first keys of the tables of timers and ready executions in the level into which L0 is compacted. Small
// tables are left out, so that compactions can merge them.
func queueTables(levels [][]pebble.SSTableInfo) (starts []string) {
	for _, tables := range levels[1:] {
		for i := range tables {
			first := tables[i].Smallest.UserKey
			isQueue := len(first) >= keySpaceLen && (first[prefixLen] == keys.KindTimer || first[prefixLen] == keys.KindReady)
			if isQueue && tables[i].Size >= l0TableBytes && len(starts) < maxBoundaries {
				starts = append(starts, string(first))
			}
		}
		if len(tables) > 0 {
			break
		}
	}
	return starts
}
