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
	checkpoint = cmp.Or(checkpoint, completed(Cursor{cluster: oldEnd.cluster}, oldEnd).String())
	c, _ := ParseCursor(checkpoint) // the zero Cursor belongs to no cluster
	c = completed(c, oldEnd)
	hasReached := func(p, end position) bool { return p.history == end.history && p.offset >= end.offset }
	if c.cluster == oldEnd.cluster && slices.EqualFunc(c.positions, oldEnd.positions, hasReached) {
		return newStart.String(), false
	}
	return checkpoint, true
}

// Continue returns what a stored checkpoint becomes when logs that ended at oldEnd go on in another cluster and history, where they
// end at newEnd. A position beyond a log's end is moved back to it. A checkpoint that the old cluster refused is still refused.
func Continue(checkpoint string, oldEnd, newEnd Cursor) (continued string, hasGap bool) {
	if checkpoint == "" {
		return "", false
	}
	c, _ := ParseCursor(checkpoint) // the zero Cursor belongs to no cluster
	if c.cluster != oldEnd.cluster {
		return checkpoint, true
	}
	next := Cursor{cluster: newEnd.cluster, sinceMS: c.sinceMS}
	for i, p := range completed(c, oldEnd).positions[:len(oldEnd.positions)] {
		if p.history != oldEnd.positions[i].history {
			return checkpoint, true
		}
		end := newEnd.positions[i]
		if p.history = end.history; p.offset >= end.offset {
			p = end
		}
		next.positions = append(next.positions, p)
	}
	return next.String(), false
}

// completed returns c with a position at the start of each log that a later split has begun.
func completed(c, end Cursor) Cursor {
	for i := len(c.positions); i < len(end.positions); i++ {
		c.positions = append(c.positions, position{history: end.positions[i].history})
	}
	return c
}
