package dispatch

import "github.com/carillon-scheduler/carillon/fsm"

// arrivals counts executions as they become ready, because jobs that are created when they are due leave no timers for a survey to count.
type arrivals struct {
	timerScan
	// created counts the one-shot jobs of the same entries. If it is low, the executions were steps, retries or triggered runs, which cannot
	// be deferred.
	created int
}

// add counts the effects of an entry. a may be nil. The caller must hold the lock.
func (a *arrivals) add(effects *fsm.Effects) {
	if a == nil || a.total >= sweepRows {
		return
	}
	for i := range effects.Ready {
		ref := &effects.Ready[i]
		a.count(fsm.TimerFlow{Queue: ref.Queue, Tenant: ref.Tenant, Priority: ref.Priority, FairnessKey: ref.FairnessKey})
	}
	for _, t := range effects.Timers {
		if t.Kind == fsm.TimerOneShot {
			a.created++
		}
	}
}

// survey chooses the flows to defer. The overdue timers may all have fired, so it also counts those that are not due yet, or else the recent
// arrivals.
func (ld *loader) survey(sh *shard, df *deferral) error {
	nowMS := ld.host.Now()
	untilMS := nowMS + busyLagGraces*ld.cfg.Grace.Milliseconds()
	lastMS := nowMS
	s, err := scanFlows(ld.host.Rows(sh.id), df.from, untilMS, func(f fsm.TimerFlow, key, _ []byte) {
		if f.Queue != "" {
			lastMS = max(lastMS, nominalOf(key, 1))
		}
	})
	if err != nil {
		return err
	}
	ld.mu.Lock()
	if sh.arrivals == nil { // the timers of less than a second say too little, so wait for the next attempt
		df.isFlushing = s.resume == nil && df.sweptMS > ld.gracesBefore(lastMS, maxLagGraces)
	} else if a := sh.arrivals; a.total > s.total && 3*a.created >= 2*a.total {
		s = a.timerScan
	}
	sh.arrivals, df.surveyedMS = nil, nowMS
	ld.mu.Unlock()
	pooled := s.poolIf(true)
	ld.mu.Lock()
	defer ld.mu.Unlock()
	if df.flows = sh.chooseFlows(pooled); df.flows.largestKey(s) > rareKeyTimers {
		pooled = s.poolIf(false)
		df.flows = sh.chooseFlows(pooled)
	}
	ld.narrowIfOld(sh, df, nowMS)
	df.flows.countUnfair(sh, pooled)
	return nil
}
