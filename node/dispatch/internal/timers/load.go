package timers

import (
	"bytes"
	"math"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/rows"
)

// maxLoadRows bounds the timers that one load reads.
const maxLoadRows = 2048

// Load reads the next timers after the frontier. Entries may be applied to the index while it does.
type Load struct {
	from, until []byte
	rows        int
	// changed holds the latest change of each key in the range since the load began, which overrides what it has read.
	changed map[string]rows.TimerChange

	// Read sets these: the timers, and the key at which it stopped.
	found []storedTimer
	end   []byte
}

type storedTimer struct {
	key  []byte
	work rows.TimerWork
}

// NextLoadMS returns when the index needs a load. It returns math.MaxInt64 while it has no room for one.
func (ix *Index) NextLoadMS() int64 {
	if ix.Scheduled() > ix.Limits.Scheduled/2 {
		return math.MaxInt64
	}
	return max(0, ix.frontierMS) - ix.Limits.HorizonMS/2
}

// BeginLoad starts a load. There may be only one at a time.
func (ix *Index) BeginLoad(nowMS int64) *Load {
	ix.load = &Load{
		from: ix.frontier, until: StartKey(nowMS + ix.Limits.HorizonMS + 1),
		rows: min(maxLoadRows, ix.Limits.Scheduled/4), changed: map[string]rows.TimerChange{},
	}
	return ix.load
}

// noteChange records a change at or after the frontier. l may be nil.
func (l *Load) noteChange(c *rows.TimerChange) {
	if l != nil && bytes.Compare(c.Key, l.until) < 0 {
		l.changed[string(c.Key)] = *c
	}
}

// Read reads the timers, of which there are none before lowWaterMS. It does not use the index.
func (l *Load) Read(r rows.Reader, lowWaterMS int64) (err error) {
	start := StartKey(lowWaterMS)
	if bytes.Compare(l.from, start) > 0 {
		start = l.from
	}
	l.end = l.until
	r.Scan(start, l.end, func(key, value []byte) bool {
		var work rows.TimerWork
		if work, err = rows.ReadTimerWork(r, key, value); err != nil {
			return false
		}
		if len(l.found) == l.rows {
			l.end = bytes.Clone(key)
			return false
		}
		l.found = append(l.found, storedTimer{bytes.Clone(key), work})
		return true
	})
	return err
}

// EndLoad adds what the load has read, unless the frontier has moved back meanwhile. It returns the number of rows read.
func (ix *Index) EndLoad() (read int) {
	l := ix.load
	ix.load, read = nil, len(l.found)
	if !bytes.Equal(ix.frontier, l.from) {
		return read
	}
	ix.frontier, ix.frontierMS = l.end, TimeIn(l.end[1:])
	found := slices.DeleteFunc(l.found, func(t storedTimer) bool { return l.changed[string(t.key)].Key != nil })
	for _, c := range l.changed {
		if !c.IsRemoved && bytes.Compare(c.Key, ix.frontier) < 0 {
			found = append(found, storedTimer{c.Key, c.Work()})
		}
	}
	slices.SortFunc(found, func(a, b storedTimer) int { return bytes.Compare(a.key, b.key) })
	for _, t := range found {
		// The frontier moves back if the wheel fills up, and the timers that were due when it last did so are still here.
		if bytes.Compare(t.key, ix.frontier) < 0 && ix.table.find(t.key) == 0 {
			ix.schedule(ix.add(t.key, TimeIn(t.key[1:]), t.work))
		}
	}
	return read
}
