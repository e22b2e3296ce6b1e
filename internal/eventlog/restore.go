package eventlog

import (
	"cmp"
	"slices"

	"github.com/cespare/xxhash/v2"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// End returns the cursor after the last event of a cluster that is not running. metas are those of its shards, ordered by
// the id of their log.
func End(clusterID string, metas []*storagev1.Meta) Cursor {
	c := Cursor{cluster: xxhash.Sum64String(clusterID)}
	for _, meta := range metas {
		c.positions = append(c.positions, position{history: meta.GetHistory(), offset: meta.GetEventOffset()})
	}
	return c
}

// Carry returns what a stored checkpoint becomes when a log that ended at oldEnd is replaced by one that begins at newStart. A
// checkpoint with unread events stays in the old log, so that reading from it fails instead of skipping them.
func Carry(checkpoint string, oldEnd, newStart Cursor) (carried string, hasGap bool) {
	oldStart := Cursor{cluster: oldEnd.cluster}
	for _, p := range oldEnd.positions {
		oldStart.positions = append(oldStart.positions, position{history: p.history})
	}
	checkpoint = cmp.Or(checkpoint, oldStart.String())
	c, _ := ParseCursor(checkpoint)                         // the zero Cursor belongs to no cluster
	if n := len(c.positions); n < len(oldStart.positions) { // it has read nothing from the logs of later splits
		c.positions = append(c.positions, oldStart.positions[n:]...)
	}
	hasReached := func(p, end position) bool { return p.history == end.history && p.offset >= end.offset }
	if c.cluster == oldEnd.cluster && slices.EqualFunc(c.positions, oldEnd.positions, hasReached) {
		return newStart.String(), false
	}
	return checkpoint, true
}
