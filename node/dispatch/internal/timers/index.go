// Package timers mirrors the first timers of a shard for its leader, and decides which of them must fire.
//
//	storage --load--> scheduled --Notice--> arrived --Admit--> due --> picked by a claim, or selected to fire
//
// An Index has every stored timer whose key is below its frontier. Loads move the frontier forward, and applied entries report the changes
// below it. Each stage is bounded, and a full one stops those before it.
//
// The package has no clock and does no I/O. Only a Snapshot may be used concurrently with its Index.
package timers

import (
	"math"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/wheel"
)

// Limits bounds an Index.
type Limits struct {
	// HorizonMS is how far ahead timers are loaded, half of it at a time.
	HorizonMS int64
	// Scheduled bounds the timers that have not been admitted, Waiting the due ones that wait for a worker, and Urgent those that must fire.
	Scheduled, Waiting, Urgent int
}

// Index holds the timers of one shard.
type Index struct {
	Limits Limits

	began time.Time
	byKey map[string]*Timer
	// peak is the largest size of byKey, whose memory does not shrink by itself.
	peak    int
	wheel   *wheel.Wheel[*Timer]
	arrived list
	due     dueSet
	// frontier is empty before the first load. frontierMS is its time.
	frontier   string
	frontierMS int64
	// load is the load in progress, or nil.
	load *Load
	// caughtUp is when the index was last seen without a due timer to read, admit or fire.
	caughtUp time.Time
}

// NewIndex returns an index that needs a load.
func NewIndex(nowMS int64, now time.Time) *Index {
	return &Index{
		began: now, caughtUp: now, byKey: map[string]*Timer{}, wheel: wheel.New[*Timer](nowMS), due: newDueSet(), frontierMS: math.MinInt64,
	}
}

// Apply records a change. It returns the timer that it has replaced or removed if that was due, and the one that it has added.
func (ix *Index) Apply(c *fsm.TimerChange) (wasDue, added *Timer) {
	if old := ix.byKey[string(c.Key)]; old != nil && ix.Remove(old) {
		wasDue = old
	}
	switch {
	case string(c.Key) >= ix.frontier:
		ix.load.noteChange(c)
	case !c.IsRemoved:
		added = New(c.Key, c.Work())
		ix.Schedule(added)
	}
	return wasDue, added
}

// Schedule puts a timer in the wheel, unless the index has its key or has not read that far.
func (ix *Index) Schedule(t *Timer) {
	if t.Key >= ix.frontier || ix.byKey[t.Key] != nil {
		return
	}
	ix.byKey[t.Key] = t
	ix.peak = max(ix.peak, len(ix.byKey))
	t.state, t.handle = scheduled, ix.wheel.Add(t.AtMS, t)
	if ix.Scheduled() > ix.Limits.Scheduled {
		ix.shrink()
	}
}

// Remove removes a timer that the index has, and reports whether it was due.
func (ix *Index) Remove(t *Timer) (wasDue bool) {
	switch wasDue = t.IsDue(); t.state {
	case scheduled:
		ix.wheel.Cancel(t.handle)
	case arrived:
		t.unlink()
	default:
		ix.due.remove(t)
	}
	delete(ix.byKey, t.Key)
	t.state = removed
	return wasDue
}

// Spilled removes and returns the due timer that has become the ready row with the given key, if there is one.
func (ix *Index) Spilled(readyKey []byte) *Timer {
	t := ix.find(readyKey)
	if t != nil {
		ix.Remove(t)
		t.state = spilled
	}
	return t
}

// shrink moves the frontier back, to drop the later half of the timers that have not been admitted.
func (ix *Index) shrink() {
	nextMS, _ := ix.wheel.Next()
	all := ix.takeFromWheel(math.MaxInt64)
	for t := ix.arrived.first; t != nil; t = ix.arrived.first {
		t.unlink()
		all = append(all, t)
	}
	slices.SortFunc(all, compareKeys)
	keep := ix.Limits.Scheduled / 2
	ix.wheel, ix.frontier, ix.frontierMS = wheel.New[*Timer](nextMS), all[keep].Key, all[keep].AtMS
	for _, t := range all {
		delete(ix.byKey, t.Key)
		ix.Schedule(t)
	}
}

func (ix *Index) takeFromWheel(untilMS int64) (taken []*Timer) {
	ix.wheel.Advance(untilMS, func(_ int64, t *Timer) { taken = append(taken, t) })
	return taken
}

// Notice takes the timers up to dueMS out of the wheel, and returns how many there were. They then wait for Admit.
func (ix *Index) Notice(dueMS int64, now time.Time) int {
	if !ix.IsBehind(dueMS) {
		ix.caughtUp = now
	}
	ix.trim()
	if ix.NextMS() > dueMS {
		return 0
	}
	taken, noticed := ix.takeFromWheel(dueMS), now.Sub(ix.began)
	slices.SortFunc(taken, compareKeys)
	for _, t := range taken {
		t.state, t.noticed = arrived, noticed
		ix.arrived.push(t)
	}
	return len(taken)
}

// trim gives back the memory of a backlog that has drained.
func (ix *Index) trim() {
	if large := ix.byKey; ix.peak > 2*ix.Limits.Scheduled && len(large) < min(ix.peak/4, ix.Limits.Scheduled) {
		ix.byKey, ix.peak = make(map[string]*Timer, len(large)), len(large)
		for _, t := range large {
			ix.byKey[t.Key] = t
		}
	}
}

// Expect adds the timer of a job that the next entry creates, as if Notice had found it. It reports whether it did.
func (ix *Index) Expect(t *Timer, now time.Time) bool {
	if ix.byKey[t.Key] != nil {
		return false
	}
	ix.byKey[t.Key], t.state, t.noticed = t, arrived, now.Sub(ix.began)
	ix.arrived.push(t)
	return true
}

// Arrived returns the next timer to pass to Admit. It returns nil if there is none, or if urgent timers have to fire first.
func (ix *Index) Arrived() *Timer {
	if ix.due.urgent.len >= ix.Limits.Urgent {
		return nil
	}
	// Picks fire in any order, but an occurrence must stay on its side of a pause's end.
	next, urgent := ix.arrived.first, ix.due.urgent.first
	if next != nil && urgent != nil && (next.Kind() == fsm.TimerPauseEnd) != (urgent.Kind() == fsm.TimerPauseEnd) {
		return nil
	}
	return next
}

// Admit makes a timer due. It waits for a worker if mayWait is set and the due set has room, and is otherwise urgent.
func (ix *Index) Admit(t *Timer, mayWait bool) {
	t.unlink()
	t.state = due
	ix.due.add(t, mayWait && t.canWait && ix.due.weight < ix.Limits.Waiting)
}

// NextMS returns a lower bound on the earliest time in the wheel, or math.MaxInt64 if it is empty.
func (ix *Index) NextMS() int64 {
	if atMS, ok := ix.wheel.Next(); ok {
		return atMS
	}
	return math.MaxInt64
}

// Scheduled returns the number of timers that have not been admitted.
func (ix *Index) Scheduled() int { return ix.wheel.Len() + ix.arrived.len }

// Due returns the number of timers that have been admitted.
func (ix *Index) Due() int { return len(ix.byKey) - ix.Scheduled() }

// HasAdmittedAll reports whether all timers up to nowMS have been read, and all that were noticed have been admitted.
func (ix *Index) HasAdmittedAll(nowMS int64) bool {
	return ix.arrived.len == 0 && ix.frontierMS > nowMS
}

// IsBehind reports whether a timer waits for the leader, rather than for its tick or for a worker.
func (ix *Index) IsBehind(nowMS int64) bool {
	return ix.due.urgent.len > 0 || !ix.HasAdmittedAll(nowMS)
}

// Lag returns for how long a timer has been waiting for the leader. Time before the index fell behind does not count.
func (ix *Index) Lag(nowMS int64, now time.Time) time.Duration {
	oldestMS := max(0, min(nowMS, ix.frontierMS))
	for _, t := range []*Timer{ix.arrived.first, ix.due.urgent.first} {
		if t != nil {
			oldestMS = min(oldestMS, t.AtMS)
		}
	}
	return min(now.Sub(ix.caughtUp), time.Duration(nowMS-oldestMS)*time.Millisecond)
}
