package dispatch

import (
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
)

// maxScheduledPerShard bounds a wheel's size, and with it the work done in one critical section.
const maxScheduledPerShard = 32_768

// timerIndex makes the timers of all shards (shard.timers) due on common ticks. It also divides Config.MaxTimers among the shards.
type timerIndex struct {
	cfg    *Config
	shards *shardSet

	// plannedMS is Host.Now at the last plan.
	plannedMS int64
	ticker    timerTicker
}

// setLimits must be called when the number of shards changes.
func (ti *timerIndex) setLimits() {
	for _, sh := range ti.shards.led {
		share := ti.cfg.MaxTimers / len(ti.shards.led)
		sh.timers.Limits = timers.Limits{
			HorizonMS: ti.cfg.Horizon.Milliseconds(), Scheduled: max(64, min(share/8, maxScheduledPerShard)), Waiting: max(1, share),
			Urgent: 2 * roundLimit,
		}
	}
}

// applied records an entry's changes to timers, and reports whether the planner must wake sooner.
func (ti *timerIndex) applied(sh *shard, effects *result.Effects, nowMS int64) (wake bool) {
	nextMS := sh.timers.NextMS()
	for i := range effects.TimerChanges {
		if atMS, isAdded := sh.timers.Apply(&effects.TimerChanges[i]); isAdded {
			wake = ti.ticker.NoteDelay(atMS, nowMS) || wake
		}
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
	sh.index.Admit()
	return noticed
}
