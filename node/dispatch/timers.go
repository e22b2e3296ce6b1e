package dispatch

import (
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/ready"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/tick"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
)

// maxScheduledPerShard bounds a wheel's size, and with it the work done in one critical section.
const maxScheduledPerShard = 32_768

// timerIndex connects each shard's timers (shard.timers) to the ready index, which treats a due job as if it were ready. It also divides
// Config.MaxTimers among the shards.
type timerIndex struct {
	cfg    *Config
	shards *shardSet
	ready  *ready.Index

	// plannedMS is Host.Now at the last plan.
	plannedMS int64
	ticker    tick.Ticker
}

// setLimits must be called when the number of shards or the level of one changes.
func (ti *timerIndex) setLimits() {
	for _, sh := range ti.shards.led {
		share := ti.cfg.MaxTimers / len(ti.shards.led)
		// Without picks of timers, each round must be able to make all jobs on offer ready.
		l := timers.Limits{HorizonMS: ti.cfg.Horizon.Milliseconds(), Scheduled: max(64, min(share/8, maxScheduledPerShard)), Urgent: roundLimit}
		if sh.index.PicksTimers() {
			l.Waiting, l.Urgent = share, 2*roundLimit
		}
		sh.timers.Limits = l
	}
}

// applied records an entry's new ready rows and its changes to timers, and reports whether the planner must wake sooner.
func (ti *timerIndex) applied(sh *shard, effects *fsm.Effects, nowMS int64) (wake bool) {
	var fresh []*fsm.ReadyRef
	for i := range effects.Ready {
		if ref := &effects.Ready[i]; sh.timers.Spilled(ref.Key) != nil {
			sh.index.Spilled(ref)
		} else {
			fresh = append(fresh, ref)
		}
	}
	nextMS := sh.timers.NextMS()
	for i := range effects.TimerChanges {
		wasDue, added := sh.timers.Apply(&effects.TimerChanges[i])
		if wasDue != nil {
			ti.ready.RemoveDue(sh.index, wasDue)
		}
		if added != nil {
			wake = ti.ticker.NoteDelay(added.AtMS, nowMS) || wake
		}
	}
	for _, ref := range fresh {
		ti.ready.Add(sh.index, *ref)
	}
	sh.lowWaterMS = effects.LowWaterMS
	return wake || sh.timers.NextMS() < nextMS
}

// noticeDue moves the timers of all loaded shards that the latest tick covers to their due sets. It starts a new tick first, if
// it is time for one.
func (ti *timerIndex) noticeDue(nowMS int64, now time.Time) {
	noticed, dueMS := 0, ti.ticker.DueMS(nowMS)
	isTick := slices.ContainsFunc(ti.shards.led, func(sh *shard) bool { return sh.ready && ti.ticker.TickOf(sh.timers.NextMS()) <= nowMS })
	if isTick {
		dueMS = nowMS
	}
	for _, sh := range ti.shards.led {
		if sh.ready {
			noticed += ti.notice(sh, dueMS, now)
		}
	}
	if isTick {
		ti.ticker.Tick(nowMS, noticed)
	}
}

// notice moves the timers up to dueMS to the due set, as far as one critical section may. It returns how many left
// the wheel.
func (ti *timerIndex) notice(sh *shard, dueMS int64, now time.Time) (noticed int) {
	noticed = sh.timers.Notice(dueMS, now)
	ti.ready.Admit(sh.index)
	return noticed
}

// remove forgets a timer that the shard has in memory.
func (ti *timerIndex) remove(sh *shard, t *timers.Timer) {
	if sh.timers.Remove(t) {
		ti.ready.RemoveDue(sh.index, t)
	}
}
