package dispatch

import (
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
)

const (
	// maxScheduledPerShard bounds a wheel's size, and with it the work done in one critical section.
	maxScheduledPerShard = 32_768
	// admitChunk is the most timers of a shard that enter the ready index in one critical section.
	admitChunk = 2048
)

// timerIndex connects each shard's timers (shard.timers) to the ready index, which treats a due job as if it were ready. It also divides
// Config.MaxTimers among the shards. Guarded by Dispatcher.mu.
type timerIndex struct {
	cfg    *Config
	shards *shardSet
	ready  *readyIndex

	// plannedMS is Host.Now at the last plan.
	plannedMS int64
	ticker    ticker
}

// setLimits must be called when the number of shards or the level of one changes. The caller must hold the lock.
func (ti *timerIndex) setLimits() {
	for _, sh := range ti.shards.led {
		share := ti.cfg.MaxTimers / len(ti.shards.led)
		// Without picks of timers, each round must be able to make all jobs on offer ready.
		l := timers.Limits{HorizonMS: ti.cfg.Horizon.Milliseconds(), Scheduled: max(64, min(share/8, maxScheduledPerShard)), Urgent: roundLimit}
		if sh.picksTimers() {
			l.Waiting, l.Urgent = share, 2*roundLimit
		}
		sh.timers.Limits = l
	}
}

// picksTimers reports whether the shard's claims can name timers. The caller must hold the lock.
func (sh *shard) picksTimers() bool { return sh.settings.level >= fsm.TimerPickLevel }

// applied records an entry's new ready rows and its changes to timers, and reports whether the planner must wake sooner.
// The caller must hold the lock.
func (ti *timerIndex) applied(sh *shard, effects *fsm.Effects, nowMS int64) (wake bool) {
	var fresh []*fsm.ReadyRef
	for i := range effects.Ready {
		if ref := &effects.Ready[i]; sh.timers.Spilled(ref.Key) != nil {
			ti.ready.dueSpilled(sh, ref)
		} else {
			fresh = append(fresh, ref)
		}
	}
	nextMS := sh.timers.NextMS()
	for i := range effects.TimerChanges {
		wasDue, added := sh.timers.Apply(&effects.TimerChanges[i])
		if wasDue != nil {
			ti.ready.dueRemoved(sh, wasDue)
		}
		if added != nil {
			wake = ti.noteDelay(added.AtMS, nowMS) || wake
		}
	}
	for _, ref := range fresh {
		ti.ready.readyAdded(sh, *ref)
	}
	sh.lowWaterMS = effects.LowWaterMS
	return wake || sh.timers.NextMS() < nextMS
}

// notice moves the timers that the latest tick covers to the due set, as far as one critical section may. It returns how many left
// the wheel. The caller must hold the lock.
func (ti *timerIndex) notice(sh *shard, nowMS int64, now time.Time) (noticed int) {
	noticed = sh.timers.Notice(min(ti.ticker.dueMS, nowMS), now)
	ti.admit(sh)
	return noticed
}

// admit offers the next jobs that have fallen due. The caller must hold the lock.
func (ti *timerIndex) admit(sh *shard) {
	for n := 0; n < admitChunk && sh.timers.Arrived() != nil; n++ {
		t := sh.timers.Arrived()
		if t.ReadyKey == nil {
			sh.timers.Admit(t, false)
			continue
		}
		ref := t.Ref()
		sh.timers.Admit(t, !sh.settings.mayPause(&ref, t.Kind()))
		ti.ready.dueAdded(sh, t, &ref)
	}
}

// remove forgets a timer that the shard has in memory. The caller must hold the lock.
func (ti *timerIndex) remove(sh *shard, t *timers.Timer) {
	if sh.timers.Remove(t) {
		ti.ready.dueRemoved(sh, t)
	}
}

// mayPause reports whether a pause could apply to a due job. Its timer must then fire, because that is how a recurring job comes under the
// pause's catch-up policy.
func (s *settings) mayPause(ref *fsm.ReadyRef, kind fsm.TimerKind) bool {
	return s.pausedQueues[ref.Queue] || s.pausedTenants[ref.Tenant] ||
		kind == fsm.TimerRecurring && (s.ruleTenants[""] || s.ruleTenants[ref.Tenant])
}

// firePaused must be called after a shard's pauses change. The caller must hold the lock.
func (sh *shard) firePaused() {
	sh.timers.Expedite(func(t *timers.Timer) bool {
		if t.Kind() != fsm.TimerRecurring {
			return false
		}
		ref := t.Ref()
		return sh.settings.mayPause(&ref, t.Kind())
	})
}

// dueAdded offers a job that has entered the due set. The caller must hold the lock.
func (ix *readyIndex) dueAdded(sh *shard, t *timers.Timer, ref *fsm.ReadyRef) {
	lvl := ix.levelFor(sh, ref.Queue, ref.Priority)
	sh.addReady(ref, 1)
	e := entryOf(ref)
	e.timer = t
	ix.insert(lvl, e)
}

// dueRemoved withdraws the job of a timer that has left the due set, if it has one. The caller must hold the lock.
func (ix *readyIndex) dueRemoved(sh *shard, t *timers.Timer) {
	if t.ReadyKey != nil {
		ref := t.Ref()
		sh.addReady(&ref, -1)
		ix.remove(sh, &ref)
	}
}

// dueSpilled records that a job of the due set is now a ready row. It keeps its position. The caller must hold the lock.
func (ix *readyIndex) dueSpilled(sh *shard, ref *fsm.ReadyRef) {
	if sh.census.defers(ref.Key, true) {
		sh.addReady(ref, -1)
	}
}
