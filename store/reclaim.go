package store

import (
	"bytes"
	"context"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// minGarbageBytes is the least that a table's deletions must free to be worth a compaction.
const minGarbageBytes = 32 << 10

// Reclaim runs one round of compactions towards freeing the space of deleted rows, and reports whether there was anything to do.
// Pebble by itself compacts mostly in response to writes, which a node with a full disk rejects.
//
// A round moves the table whose deletions cover the most data down one level. Compacting a whole range instead could need as much
// free space as the range has data. Tables that would need more than half of freeBytes are left alone.
func (p *Pebble) Reclaim(ctx context.Context, freeBytes uint64) (worked bool, err error) {
	if err := p.enter(); err != nil {
		return false, fmt.Errorf("reclaim space: %w", err)
	}
	defer p.gate.leave()
	levels, err := p.db.SSTables()
	if err != nil {
		return false, fmt.Errorf("reclaim space: %w", err)
	}
	table := mostGarbage(levels, freeBytes/2)
	if table == nil {
		return false, nil
	}
	key := table.Smallest.UserKey
	if err := p.db.Compact(ctx, key, append(bytes.Clone(key), 0), false); err != nil {
		return false, fmt.Errorf("reclaim space: %w", err)
	}
	return true, nil
}

// mostGarbage returns the table to compact, or nil. Pebble rewrites those of the last level without being asked.
func mostGarbage(levels [][]pebble.SSTableInfo, maxOutputBytes uint64) (best *pebble.SSTableInfo) {
	most := uint64(minGarbageBytes)
	for level, tables := range levels[:len(levels)-1] {
		for i := range tables {
			t := &tables[i]
			garbage := t.TableStats.RangeDeletionsBytesEstimate + t.TableStats.PointDeletionsBytesEstimate
			if level == 0 && t.TableStats.NumDeletions > 0 {
				garbage += minGarbageBytes // the estimate leaves out the rows in L0 itself
			}
			if garbage >= most && (level == 0 || garbage >= t.Size/2) && t.Size+bytesBelow(t, levels[level+1:]) <= maxOutputBytes+garbage {
				best, most = t, garbage
			}
		}
	}
	return best
}

// bytesBelow returns the size of the tables that t overlaps in the first of the lower levels that has any tables.
func bytesBelow(t *pebble.SSTableInfo, lower [][]pebble.SSTableInfo) (size uint64) {
	for _, tables := range lower {
		for i := range tables {
			if o := &tables[i]; bytes.Compare(o.Smallest.UserKey, t.Largest.UserKey) <= 0 && bytes.Compare(t.Smallest.UserKey, o.Largest.UserKey) <= 0 {
				size += o.Size
			}
		}
		if len(tables) > 0 {
			break
		}
	}
	return size
}
