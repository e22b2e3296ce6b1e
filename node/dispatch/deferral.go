package dispatch

import (
	"math"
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
// the sweep, so other timers wait no longer than under congestion, except while the sweep reads the backlog again.
//
// A deferral can hold millions of timers, so it does not end at once. It is flushed: its timers become ready, while the sweep goes on. The
// state machine knows of it, so that its jobs do not count as missed and the next leader continues it.

const (
	// sweepGraces is how far the sweep stays behind the clock, in multiples of Config.Grace. New timers land in front of it.
	sweepGraces = 5
	// retryDeferralGraces is the pause after a deferral was refused or abandoned, in multiples of Config.Grace.
	retryDeferralGraces = 30
	// maxArrivalsGraces is how long after that pause shard.arrivals is kept. A bypass may come first.
	maxArrivalsGraces = 2 * bypassGraces
	// recordGraces is how often a deferral is recorded in the state machine, which forgets it whenever the shard has briefly caught up.
	recordGraces = 50
	// maxAheadRounds is how many consecutive rounds may fire timers ahead before the deferred ones get a round.
	maxAheadRounds = 7
	// maxRevisits bounds deferral.revisits.
	maxRevisits = 4096
)

// deferral is a shard's attempt to catch up. Guarded by Dispatcher.mu.
type deferral struct {
	// flows is nil until the survey, at surveyedMS.
	flows      *deferredFlows
	surveyedMS int64
	// isSweeping means that the sweep has begun, and isInherited that the previous leader was deferring timers.
	isSweeping, isInherited bool
	// isLong means that the backlog has been older than oldBacklogGraces.
	isLong bool
	// isFlushing means that the timers must not wait any longer. leastAge is the lowest age that the oldest has had since then, at leastAgeMS.
	isFlushing bool
	leastAge   time.Duration
	leastAgeMS int64
	period     sharePeriod
	// The sweep continues at the key from. All timers before sweptMS are deferred or have fired, except for those in ahead.
	from    []byte
	sweptMS int64
	ahead   []aheadTimer
	// scannedMS is the end of the latest scan, even if that is still running.
	scannedMS int64
	// revisits holds the times before scannedMS for which timers have been written since the latest scan began.
	// If there are too many, the sweep returns to rewindMS, which is otherwise math.MaxInt64.
	revisits map[int64]bool
	rewindMS int64
	// aheadRounds counts the consecutive rounds that have fired timers ahead.
	aheadRounds int
	// loading means that the loader has the deferral, and nextLoad is when it is due to get it again.
	loading  bool
	nextLoad time.Time
	// evenMS is the last time at which no flow had to wait for a backlog of ready executions in which it had none. Flows run out of
	// them at slightly different times, so that is allowed within the bound of congestion.
	evenMS int64
	// isSharing means that the flows may wait longer than that, for a smaller backlog, and get a share of the leases meanwhile. credit
	// is the number of timers that must fire for that.
	isSharing bool
	credit    float64
	// wantedAt is when the planner last had a use for the deferral, and recordedAt when it last recorded it in the state machine.
	wantedAt, recordedAt time.Time
}

func newDeferral(oldestMS int64) *deferral {
	return &deferral{
		from: timerKey(oldestMS), sweptMS: oldestMS, scannedMS: oldestMS, evenMS: oldestMS, revisits: map[int64]bool{}, rewindMS: math.MaxInt64,
		period: sharePeriod{ahead: map[fsm.TimerFlow]int{}},
	}
}

// aheadTimer is a timer that fires ahead of the deferred ones. queue is empty if it starts no execution.
type aheadTimer struct {
	key   []byte
	queue string
	flow  fsm.TimerFlow
}

// isActive reports whether timers are being deferred or flushed. df may be nil.
func (df *deferral) isActive() bool { return df != nil && df.isSweeping }

// defers starts or continues a deferral in a congested shard that has a backlog. If timers may wait, it returns the time from which the
// others may not have fired yet.
func (pl *plan) defers(sh *shard) (sweptMS int64, ok bool) {
	d := pl.d
	if sh.deferral == nil {
		if !d.busy || d.cfg.ClockStands || sh.settings.level < fsm.FireAheadLevel || pl.now.Before(sh.retryDeferralAt) {
			return 0, false
		}
		sh.deferral = newDeferral(sh.timers.oldestMS)
		pl.requestSweep(sh, sh.deferral)
	}
	df := sh.deferral
	df.wantedAt = pl.now
	return max(df.sweptMS, sh.timers.oldestMS), df.isActive() && !df.isFlushing
}

// requestSweep passes the deferral to the loader if its next step is due.
func (pl *plan) requestSweep(sh *shard, df *deferral) {
	if !df.loading && len(df.ahead) == 0 && !pl.now.Before(df.nextLoad) {
		df.loading = true
		pl.d.loader.pending.sweeps = append(pl.d.loader.pending.sweeps, sh)
		signal(pl.d.wakeLoader)
	}
}

// continueDeferral keeps the sweep going, and plans to fire the timers that it has found. It drops a deferral that has been flushed.
func (pl *plan) continueDeferral(sh *shard) {
	df, grace := sh.deferral, pl.d.cfg.Grace
	if df == nil {
		if sh.arrivals != nil && pl.now.Sub(sh.retryDeferralAt) > maxArrivalsGraces*grace {
			sh.arrivals = nil
		}
		return
	}
	age := sh.timers.age(pl.nowMS)
	if !df.isFlushing || age < df.leastAge {
		df.leastAge, df.leastAgeMS = age, pl.nowMS
	}
	isUnused := df.isFlushing || pl.now.Sub(df.wantedAt) > maxLagGraces*grace
	isDeep := (df.isActive() || df.isInherited) && age > busyLagGraces*grace
	if pl.d.stopped || isUnused && !isDeep {
		pl.endDeferral(sh, df)
		return
	}
	pl.requestSweep(sh, df)
	switch {
	case !df.isActive() || !pl.canOpen(sh):
	case df.aheadRounds < maxAheadRounds && (len(df.ahead) > 0 || pl.now.Sub(df.recordedAt) >= recordGraces*grace):
		pl.advanceAhead(sh, df)
	case df.aheadRounds > 0:
		df.aheadRounds = 0
		pl.wakeAfter(0) // in case the deferred timers do not use the round
	}
}

// advanceAhead plans an advance that names its timers. Their jobs bypass the backlog unless their own flow has ready executions, and
// briefly wait for a poll to do so.
func (pl *plan) advanceAhead(sh *shard, df *deferral) {
	adv := &advance{nowMS: pl.nowMS, shareOf: map[*poll]int{}, bypasses: true, defers: true}
	wait, since := pl.bypassWait(df.sweptMS), pl.now.Add(-congestionSlackGraces*pl.d.cfg.Grace)
	for _, t := range df.ahead[:min(len(df.ahead), roundLimit)] {
		q, sq := pl.d.queues.byName[t.flow.Queue], sh.queues[t.flow.Queue]
		isCongested := q != nil && q.congestedUntil.After(since)
		isDirect := q != nil && !df.isFlushing && sh.mayLeaseDirectly(q) && len(sh.releases) == 0 &&
			(sq == nil || sq.empty() || isCongested && !df.flows.hasReady(sq, t.flow, pl.nowMS))
		if isDirect && adv.demand(dueCount{q, 1}, 1) > 0 && isCongested && wait > 0 {
			pl.wakeAfter(wait)
			break
		}
		adv.limit++
	}
	if adv.limit == 0 && len(df.ahead) > 0 {
		return
	}
	if df.isFlushing { // the named timers may need every round
		adv.extra = (firedPerLease - 1) * adv.limit / roundLimit
	}
	adv.ahead, df.ahead = df.ahead[:adv.limit:adv.limit], df.ahead[adv.limit:]
	df.wantedAt, df.recordedAt = pl.now, pl.now
	df.aheadRounds++
	pl.addAdvance(sh, adv)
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

// noteNewTimers makes the sweep return to the new timers that it has passed. df may be nil. The caller must hold the lock.
func (df *deferral) noteNewTimers(timers []fsm.TimerRef) {
	for i := 0; i < len(timers) && df != nil; i++ {
		switch atMS := timers[i].AtMS; {
		case atMS >= df.scannedMS:
		case len(df.revisits) < maxRevisits:
			df.revisits[atMS] = true
		case !df.revisits[atMS]:
			df.rewindMS = min(df.rewindMS, atMS)
		}
	}
}

// endDeferral drops the deferral. Its timers were a backlog so far, so their wait does not count as firing lag.
func (pl *plan) endDeferral(sh *shard, df *deferral) {
	if df.isActive() {
		sh.timers.since = pl.now
	}
	if df.isFlushing {
		sh.retryDeferralAt = pl.now.Add(retryDeferralGraces * pl.d.cfg.Grace)
		sh.arrivals = &arrivals{timerScan: timerScan{counts: map[fsm.TimerFlow]int{}}}
	}
	sh.deferral = nil
}
