package dispatch

import (
	"math"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A backlog that has become ready keeps a saturated node on the expensive path (see congestion.go), because every later job must queue
// behind it. But if the backlog consists of flows of one priority and of similar size, fair order is close to the order of due times,
// and their timers can wait in the index instead. The ready executions then drain, and the shard catches up with direct leases.
//
//	              oldest timer                       sweptMS   now
//	ready rows    | deferred jobs                      | unswept |
//	drain first   | are leased directly, oldest first  |         |
//
// The loader first surveys the next timers to choose the flows. It then sweeps the timers that have fallen due, and the planner fires
// those of other kinds and flows ahead of the deferred ones. The bounds of congestion apply to the position of the sweep, so a
// deferral delays nothing else for longer than congestion does.

const (
	// maxDeferral is the age at which a deferred timer fires anyway. It leaves time to fire a large burst before it counts as missed.
	maxDeferral = fsm.MissedAfterMS * time.Millisecond / 2
	// deferredSpread is how many times as large as another a flow may be when both are deferred. The deferral ends at twice that.
	deferredSpread = 4
	// othersShare is the inverse of the largest share of other timers. Their executions go first, whatever their fair share is.
	othersShare = 8
	// sweepGraces is how far the sweep stays behind the clock, in multiples of Config.Grace. New timers land in front of it.
	sweepGraces = 5
	// deferralSlackGraces is how long a deferral outlasts the congestion of its queues, which comes and goes as they take turns.
	deferralSlackGraces = 20
	// retryDeferralGraces is the pause after a deferral was refused or abandoned, in multiples of Config.Grace.
	retryDeferralGraces = 30
)

// deferral is a shard's attempt to catch up. Guarded by Dispatcher.mu.
type deferral struct {
	// flows counts the timers seen of each deferred flow, and others all remaining timers.
	flows  map[fsm.TimerFlow]int
	others int
	// queues holds the queues of flows.
	queues map[string]bool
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
		sh.abandonDeferral(&d.cfg)
		return 0, false
	case sh.deferral == nil && (!d.busy || d.cfg.ClockStands || pl.now.Before(sh.retryDeferralAt)):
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

// fireAhead plans to fire the timers that the sweep has found. It also drops a deferral that is no longer used.
func (pl *plan) fireAhead(sh *shard) {
	df := sh.deferral
	switch {
	case df == nil:
	case pl.d.stopped || pl.now.Sub(df.wantedAt) > maxLagGraces*pl.d.cfg.Grace:
		sh.endDeferral(pl.now)
	case len(df.ahead) > 0:
		if r := pl.open(sh); r != nil {
			n := min(len(df.ahead), roundLimit/4) // leave most of the round to claims
			r.ahead, df.ahead = df.ahead[:n:n], df.ahead[n:]
			r.commands++
		}
	}
}

// fireAheadCommand returns the command that fires the given timers.
func fireAheadCommand(timers []aheadTimer) *storagev1.Command {
	advance := &storagev1.Advance{Limit: uint32(len(timers))}
	for _, t := range timers {
		advance.Timers = append(advance.Timers, t.key)
	}
	return &storagev1.Command{Advance: advance}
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

// aheadDone handles the result of firing timers ahead of the deferred ones.
func (d *Dispatcher) aheadDone(r *round, result fsm.Result, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	sh := r.shard
	d.counts.Fired += uint64(result.Fired)
	if d.refused(r, &result, err) || result.MoreDue {
		sh.abandonDeferral(&d.cfg)
	} else if !sh.dropped {
		d.timers.removeAhead(&sh.timers, r.ahead, result.Fired)
	}
	d.finishOne(r)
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

// chooseFlows returns the largest of the counted flows and those that resemble it.
func (sh *shard) chooseFlows(counts map[fsm.TimerFlow]int) map[fsm.TimerFlow]int {
	var largest, priority int
	for f, n := range counts {
		if p := int(f.Priority); n > largest || n == largest && p > priority {
			largest, priority = n, p
		}
	}
	chosen := map[fsm.TimerFlow]int{}
	for f, n := range counts {
		if int(f.Priority) == priority && n*deferredSpread >= largest && sh.mayDefer(f) {
			chosen[f] = n
		}
	}
	return chosen
}

// mayDefer reports whether no key or setting orders, limits or measures the flow's ready executions. The caller must hold the lock.
func (sh *shard) mayDefer(f fsm.TimerFlow) bool {
	s := &sh.settings
	return !f.HasFairnessKey && s.weights[f.Tenant] == 0 && !s.pausedTenants[f.Tenant] && !s.pausedQueues[f.Queue] && !s.shedding[f.Queue] &&
		sh.limitsOf(queueLimit(f.Queue)) == nil && sh.limitsOf(tenantLimit(f.Tenant)) == nil
}

// isFair reports whether the order of due times is still close to fair order. The caller must hold the lock.
func (df *deferral) isFair(sh *shard, cfg *Config, nowMS int64) bool {
	boundMS := busyLagGraces * cfg.Grace.Milliseconds()
	smallest, largest, total, isBehind := math.MaxInt, 0, df.others, false
	for f, n := range df.flows {
		sq := sh.queues[f.Queue]
		if sq.blocksDelay(nowMS) && sq.flow(rankOf(f.Priority), f.Tenant, "") == nil {
			if isBehind = true; !df.isSurveyed && sq.blocksDelay(nowMS-boundMS) {
				return false
			}
		}
		if !sh.mayDefer(f) {
			return false
		}
		smallest, largest, total = min(smallest, n), max(largest, n), total+n
	}
	if !isBehind {
		df.evenMS = nowMS
	}
	return len(df.flows) > 0 && largest <= 2*deferredSpread*smallest && df.others*othersShare <= total && nowMS-df.evenMS < boundMS
}
