package dispatch

import (
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
)

// A backlog that has become ready keeps a saturated node on the expensive path (see congestion.go), because every later job must queue
// behind it. But among the largest flows, if they are of similar size, fair order is close to the order of due times,
// and their timers can wait in the index instead. The ready executions then drain, and the shard catches up with direct leases.
//
//	              oldest timer                       sweptMS   now
//	ready rows    | deferred jobs                      | unswept |
//	drain first   | are leased directly, oldest first  |         |
//
// The loader first surveys the next timers to choose the flows. It then sweeps the timers that have fallen due, and the planner fires
// those of other kinds and flows ahead of the deferred ones, with direct leases too. The bounds of congestion apply to the position of
// the sweep, so a deferral delays nothing else for longer than congestion does.

const (
	// maxDeferral is the age at which a deferred timer fires anyway. It leaves time to fire a large burst before it counts as missed.
	maxDeferral = fsm.MissedAfterMS * time.Millisecond / 2
	// sweepGraces is how far the sweep stays behind the clock, in multiples of Config.Grace. New timers land in front of it.
	sweepGraces = 5
	// retryDeferralGraces is the pause after a deferral was refused or abandoned, in multiples of Config.Grace.
	retryDeferralGraces = 30
)

// deferral is a shard's attempt to catch up. Guarded by Dispatcher.mu.
type deferral struct {
	// flows is nil until the survey.
	flows *deferredFlows
	// isSurveyed means that the survey has found the flows fit to be deferred.
	isSurveyed bool
	// The sweep continues at the key from. All timers before sweptMS are deferred or have fired, except for those in ahead.
	from    []byte
	sweptMS int64
	ahead   []aheadTimer
	// scannedMS is the end of the latest scan, even if that is still running.
	scannedMS int64
	// loading means that the loader has the deferral, and nextLoad is when it is due to get it again.
	loading  bool
	nextLoad time.Time
	// evenMS is the last time at which no flow had to wait for a backlog of ready executions in which it had none. Flows run out of
	// them at slightly different times, so that is allowed within the bound of congestion.
	evenMS int64
	// wantedAt is when the planner last had a use for the deferral.
	wantedAt time.Time
}

// aheadTimer is a timer that fires ahead of the deferred ones. queue is empty if it starts no execution.
type aheadTimer struct {
	key   []byte
	queue string
	flow  fsm.TimerFlow
}

// isActive reports whether timers are being deferred. df may be nil.
func (df *deferral) isActive() bool { return df != nil && df.isSurveyed }

// defers starts or continues a deferral in a congested shard that has a backlog. If timers may wait, it returns the time from which the
// others may not have fired yet.
func (pl *plan) defers(sh *shard) (sweptMS int64, ok bool) {
	d := pl.d
	age := time.Duration(pl.nowMS-sh.timers.oldestMS) * time.Millisecond
	switch {
	case age >= maxDeferral:
		return 0, false
	case sh.deferral == nil && (!d.busy || d.cfg.ClockStands || sh.settings.level < fsm.FireAheadLevel || pl.now.Before(sh.retryDeferralAt)):
		return 0, false
	case sh.deferral == nil:
		oldestMS := sh.timers.oldestMS
		sh.deferral = &deferral{from: timerKey(oldestMS), sweptMS: oldestMS, scannedMS: oldestMS, evenMS: oldestMS}
	}
	df := sh.deferral
	df.wantedAt = pl.now
	if !df.loading && len(df.ahead) == 0 && !pl.now.Before(df.nextLoad) {
		df.loading = true
		d.loader.pending.sweeps = append(d.loader.pending.sweeps, sh)
		signal(d.wakeLoader)
	}
	return max(df.sweptMS, sh.timers.oldestMS), df.isActive()
}

// fireAhead plans to fire the timers that the sweep has found. It also drops a deferral that is too old or no longer used.
func (pl *plan) fireAhead(sh *shard) {
	df := sh.deferral
	switch {
	case df == nil:
	case pl.d.stopped || pl.now.Sub(df.wantedAt) > maxLagGraces*pl.d.cfg.Grace:
		sh.endDeferral(pl.now)
	case pl.nowMS-sh.timers.oldestMS >= maxDeferral.Milliseconds():
		sh.abandonDeferral(&pl.d.cfg)
	case len(df.ahead) > 0 && pl.canOpen(sh):
		pl.advanceAhead(sh, df)
	}
}

// advanceAhead plans an advance that names its timers. Their jobs bypass the backlog unless their own flow has ready executions, and
// briefly wait for a poll to do so.
func (pl *plan) advanceAhead(sh *shard, df *deferral) {
	adv := &advance{nowMS: pl.nowMS, shareOf: map[*poll]int{}, bypasses: true}
	wait, since := pl.bypassWait(df.sweptMS), pl.now.Add(-congestionSlackGraces*pl.d.cfg.Grace)
	for _, t := range df.ahead[:min(len(df.ahead), roundLimit)] {
		q, sq := pl.d.queues.byName[t.flow.Queue], sh.queues[t.flow.Queue]
		isCongested := q != nil && q.congestedUntil.After(since)
		isDirect := q != nil && sh.mayLeaseDirectly(q) && len(sh.releases) == 0 &&
			(sq == nil || sq.empty() || isCongested && !df.flows.hasReady(sq, t.flow, pl.nowMS))
		if isDirect && adv.demand(dueCount{q, 1}, 1) > 0 && isCongested && wait > 0 {
			pl.wakeAfter(wait)
			break
		}
		adv.limit++
	}
	if adv.limit > 0 {
		adv.ahead, df.ahead = df.ahead[:adv.limit:adv.limit], df.ahead[adv.limit:]
		df.wantedAt = pl.now
		pl.addAdvance(sh, adv)
	}
}

// keepUnfired returns the advance's named timers that it has dealt with. If it ran out of capacity, the deferral gets the others back.
// The caller must hold the lock.
func (sh *shard) keepUnfired(adv *advance, result *fsm.Result) []aheadTimer {
	if !result.MoreDue || !sh.deferral.isActive() {
		return adv.ahead
	}
	sh.deferral.ahead = slices.Concat(adv.ahead[result.Fired:], sh.deferral.ahead) // those that are gone will be ignored
	return adv.ahead[:result.Fired]
}

// removeAhead updates the due counts after some of the named timers have fired. The caller must hold the lock.
func (ti *timerIndex) removeAhead(t *timers, named []aheadTimer, fired int) {
	byQueue := map[string]int{}
	for _, one := range named {
		byQueue[one.queue]++
	}
	other := min(t.other, byQueue[""], fired)
	t.other, t.total = t.other-other, t.total-other
	t.moreDue = true // in case the counts were wrong
	ti.removeDue(t, max(0, fired-byQueue[""]), byQueue)
}

// noteNewTimers ends the deferral if the sweep has already passed a new timer. The caller must hold the lock.
func (sh *shard) noteNewTimers(cfg *Config, timers []fsm.TimerRef) {
	for i := 0; i < len(timers) && sh.deferral != nil; i++ {
		if timers[i].AtMS < sh.deferral.scannedMS {
			sh.abandonDeferral(cfg)
		}
	}
}

// abandonDeferral lets all due timers fire. The caller must hold the lock.
func (sh *shard) abandonDeferral(cfg *Config) {
	if sh.deferral != nil {
		sh.endDeferral(cfg.Clock())
		sh.retryDeferralAt = cfg.Clock().Add(retryDeferralGraces * cfg.Grace)
	}
}

// endDeferral drops the deferral. Its timers were a backlog so far, so their wait does not count as firing lag.
func (sh *shard) endDeferral(now time.Time) {
	if sh.deferral.isActive() {
		sh.timers.since = now
	}
	sh.deferral = nil
}

// isFair reports whether the deferral may continue. The caller must hold the lock.
func (df *deferral) isFair(sh *shard, cfg *Config, nowMS int64) bool {
	boundMS, since := busyLagGraces*cfg.Grace.Milliseconds(), cfg.Clock().Add(-congestionSlackGraces*cfg.Grace)
	if !df.flows.areSimilar(sh) || !df.isSurveyed && df.flows.waitForOthers(sh, nowMS-maxLagGraces*cfg.Grace.Milliseconds(), nowMS-boundMS, since) {
		return false
	}
	if !df.flows.waitForOthers(sh, nowMS, nowMS, since) {
		df.evenMS = nowMS
	}
	return nowMS-df.evenMS < boundMS
}
