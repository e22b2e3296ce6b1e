// Package timers mirrors the first timers of a shard for its leader, and decides which of them must fire.
//
//	storage --load--> scheduled --Notice--> arrived --Admit--> due --> picked by a claim, or selected to fire
//
// An Index has every stored timer whose key is below its frontier. Loads move the frontier forward, and applied entries report the changes
// below it. Each stage is bounded, and a full one stops those before it.
//
// A due job is also in its Flow, from which package ready picks it. A backlog can hold a million of them, so timers are stored in a table
// without pointers, and are named by a Ref.
//
// The package has no clock and does no I/O. Only a Snapshot may be used concurrently with its Index.
package timers

import (
	"bytes"
	"math"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/wheel"
)

// Limits bounds an Index.
type Limits struct {
	// HorizonMS is how far ahead timers are loaded, half of it at a time.
	HorizonMS int64
	// Scheduled bounds the timers that have not been admitted, and Urgent those that must fire.
	Scheduled, Urgent int
	// Waiting bounds the due jobs that wait for a worker. One with a long key or a flow of its own counts as several.
	Waiting int
}

// Index holds the timers of one shard.
type Index struct {
	Limits Limits

	began   time.Time
	table   table
	flows   flowSet
	wheel   *wheel.Wheel[slot]
	arrived list
	due     dueSet
	// frontier is empty before the first load. frontierMS is its time.
	frontier   []byte
	frontierMS int64
	// load is the load in progress, or nil.
	load *Load
	// caughtUp is when the index was last seen without a due timer to read, admit or fire.
	caughtUp time.Time
}

// NewIndex returns an index that needs a load.
func NewIndex(nowMS int64, now time.Time) *Index {
	return &Index{began: now, caughtUp: now, table: newTable(), flows: newFlowSet(), wheel: wheel.New[slot](nowMS), frontierMS: math.MinInt64}
}

// Apply records a change. If that adds a timer to the index, it returns true and the timer's time.
func (ix *Index) Apply(c *rows.TimerChange) (atMS int64, isAdded bool) {
	if old := ix.table.find(c.Key); old != 0 {
		ix.remove(old)
	}
	switch {
	case bytes.Compare(c.Key, ix.frontier) >= 0:
		ix.load.noteChange(c)
	case !c.IsRemoved:
		atMS, isAdded = TimeIn(c.Key[1:]), true
		ix.schedule(ix.add(c.Key, atMS, c.Work()))
	}
	return atMS, isAdded
}

// add stores a timer, which the caller must put in a stage.
func (ix *Index) add(key []byte, atMS int64, work rows.TimerWork) slot {
	s := ix.table.add(key)
	t := ix.table.at(s)
	t.atMS, t.leaseBytes, t.canWait, t.isUnblocked = atMS, int32(work.LeaseBytes), work.CanWait, work.UnblockedMS != 0
	if work.ReadyKey != nil {
		n := prefixLen(work.ReadyKey)
		t.flow, t.dueMS = ix.flows.acquire(&ix.table, work.ReadyKey[:n]).id, TimeIn(work.ReadyKey[n:])
	}
	return s
}

// schedule puts a timer in the wheel.
func (ix *Index) schedule(s slot) {
	t := ix.table.at(s)
	t.state, t.handle = scheduled, ix.wheel.Add(t.atMS, s)
	if ix.Scheduled() > ix.Limits.Scheduled {
		ix.shrink()
	}
}

// Remove removes a timer, unless it is already gone.
func (ix *Index) Remove(r Ref) {
	if ix.table.has(r) {
		ix.remove(r.slot)
	}
}

func (ix *Index) remove(s slot) {
	t := ix.table.at(s)
	f := ix.flows.byID[t.flow]
	switch t.state {
	case scheduled:
		ix.wheel.Cancel(t.handle)
	case arrived:
		ix.arrived.remove(&ix.table, s)
	case waiting, urgent:
		ix.removeDue(s, f)
	}
	if f != nil {
		ix.flows.release(f)
	}
	ix.table.remove(s)
}

// Reschedule moves a due timer back to the wheel, after the clock has gone back.
func (ix *Index) Reschedule(r Ref) {
	if bytes.Compare(ix.table.key(r.slot), ix.frontier) >= 0 {
		ix.remove(r.slot)
		return
	}
	ix.removeDue(r.slot, ix.flows.byID[ix.table.at(r.slot).flow])
	ix.schedule(r.slot)
}

// DueAt returns the time of a timer, and whether it has been admitted and has not been removed since.
func (ix *Index) DueAt(r Ref) (atMS int64, isDue bool) {
	if !ix.table.has(r) {
		return 0, false
	}
	t := ix.table.at(r.slot)
	return t.atMS, t.isDue()
}

// Key returns the key that names an existing timer in a command. It is valid until the index changes.
func (ix *Index) Key(r Ref) []byte { return ix.table.key(r.slot) }

// shrink moves the frontier back, to drop the later half of the timers that have not been admitted.
func (ix *Index) shrink() {
	nextMS, _ := ix.wheel.Next()
	all := ix.takeFromWheel(math.MaxInt64)
	for s := ix.arrived.first; s != 0; s = ix.arrived.first {
		ix.arrived.remove(&ix.table, s)
		all = append(all, s)
	}
	slices.SortFunc(all, ix.table.compareKeys)
	keep := ix.Limits.Scheduled / 2
	ix.wheel, ix.frontier, ix.frontierMS = wheel.New[slot](nextMS), bytes.Clone(ix.table.key(all[keep])), ix.table.at(all[keep]).atMS
	for _, s := range all[:keep] {
		ix.schedule(s)
	}
	for _, s := range all[keep:] {
		t := ix.table.at(s)
		t.state, t.handle = scheduled, 0
		ix.remove(s)
	}
}

func (ix *Index) takeFromWheel(untilMS int64) (taken []slot) {
	ix.wheel.Advance(untilMS, func(_ int64, s slot) { taken = append(taken, s) })
	return taken
}

// Notice takes the timers up to dueMS out of the wheel, and returns how many there were. They then wait for Admit.
func (ix *Index) Notice(dueMS int64, now time.Time) int {
	if !ix.IsBehind(dueMS) {
		ix.caughtUp = now
	}
	ix.table.trim()
	if ix.NextMS() > dueMS {
		return 0
	}
	taken := ix.takeFromWheel(dueMS)
	slices.SortFunc(taken, ix.table.compareKeys)
	for _, s := range taken {
		ix.arrive(s, now)
	}
	return len(taken)
}

func (ix *Index) arrive(s slot, now time.Time) {
	t := ix.table.at(s)
	t.state, t.noticed = arrived, now.Sub(ix.began)
	ix.arrived.push(&ix.table, s)
}

// Expect adds the timer of a job that the next entry creates, as if Notice had found it. It returns false if the job is already expected.
func (ix *Index) Expect(jobKey []byte, atMS int64, work rows.TimerWork, now time.Time) (Ref, bool) {
	if ix.table.find(jobKey) != 0 {
		return Ref{}, false
	}
	s := ix.add(jobKey, atMS, work)
	ix.arrive(s, now)
	return ix.table.ref(s), true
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
func (ix *Index) Due() int { return ix.table.len - ix.Scheduled() }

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
	for _, s := range []slot{ix.arrived.first, ix.due.urgent.first} {
		if s != 0 {
			oldestMS = min(oldestMS, ix.table.at(s).atMS)
		}
	}
	return min(now.Sub(ix.caughtUp), time.Duration(nowMS-oldestMS)*time.Millisecond)
}
