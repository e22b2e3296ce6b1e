package timers

import (
	"bytes"
	"math"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
)

// maxLoadRows bounds the timers that one load reads.
const maxLoadRows = 2048

// Load reads the next timers after the frontier. Entries may be applied to the index while it does.
type Load struct {
	from, until string
	rows        int
	// changed holds the latest change of each key in the range since the load began, which overrides what it has read.
	changed map[string]fsm.TimerChange

	// Read sets these: the timers, and the key at which it stopped.
	found []*Timer
	end   []byte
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
		from: ix.frontier, until: string(StartKey(nowMS + ix.Limits.HorizonMS + 1)),
		rows: min(maxLoadRows, ix.Limits.Scheduled/4), changed: map[string]fsm.TimerChange{},
	}
	return ix.load
}

// noteChange records a change at or after the frontier. l may be nil.
func (l *Load) noteChange(c *fsm.TimerChange) {
	if l != nil && string(c.Key) < l.until {
		l.changed[string(c.Key)] = *c
	}
}

// Read reads the timers, of which there are none before lowWaterMS. It does not use the index.
func (l *Load) Read(rows fsm.Reader, lowWaterMS int64) (err error) {
	l.end = []byte(l.until)
	rows.Scan([]byte(max(l.from, string(StartKey(lowWaterMS)))), l.end, func(key, value []byte) bool {
		var work fsm.TimerWork
		if work, err = fsm.ReadTimerWork(rows, key, value); err != nil {
			return false
		}
		if len(l.found) == l.rows {
			l.end = bytes.Clone(key)
			return false
		}
		l.found = append(l.found, New(key, work))
		return true
	})
	return err
}

// EndLoad adds what the load has read, unless the frontier has moved back meanwhile. It returns the number of rows read.
func (ix *Index) EndLoad() (read int) {
	l := ix.load
	if ix.load, read = nil, len(l.found); ix.frontier != l.from {
		return read
	}
	ix.frontier, ix.frontierMS = string(l.end), timeIn(l.end[1:])
	found := slices.DeleteFunc(l.found, func(t *Timer) bool { return l.changed[t.Key].Key != nil })
	for key, c := range l.changed {
		if !c.IsRemoved && key < ix.frontier {
			found = append(found, New(c.Key, c.Work()))
		}
	}
	slices.SortFunc(found, compareKeys)
	for _, t := range found {
		ix.Schedule(t)
	}
	return read
}
