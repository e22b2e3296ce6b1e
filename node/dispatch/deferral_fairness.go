package dispatch

import "time"

const (
	// longDeferralGraces is the age, in multiples of Config.Grace, from which only flows of about equal size stay deferred. A deferral
	// gets about as old as the backlog at which it begins, so it chooses such flows if the backlog is older than oldBacklogGraces.
	longDeferralGraces = 300
	oldBacklogGraces   = 150
	// sharingDivisor is the inverse of the share of the leases that deferred flows get while a smaller backlog drains.
	sharingDivisor = 4
)

// readyBacklog describes the ready executions that are claimed before deferred timers fire.
type readyBacklog struct {
	depth int64
	// hasLowerPriority means that some have a lower priority than the deferred flows.
	hasLowerPriority bool
}

// backlogBefore returns the backlogs from before oldMS, in all shards led here, that the flows would wait for. One in another queue counts
// if that is congested, because it may have the same workers. The caller must hold the lock.
func (ld *loader) backlogBefore(fs *deferredFlows, oldMS int64) (b readyBacklog) {
	since := ld.cfg.Clock().Add(-congestionSlackGraces * ld.cfg.Grace)
	for _, sh := range ld.shards.led {
		for name, sq := range sh.queues {
			if !fs.queues[name] && !sq.queue.congestedUntil.After(since) || !sq.blocksDelay(oldMS) {
				continue
			}
			for _, lvl := range sq.levels {
				if lvl != nil {
					b.depth += lvl.depth
					b.hasLowerPriority = b.hasLowerPriority || lvl.rank > rankOf(fs.priority)
				}
			}
		}
	}
	return b
}

// gracesBefore returns the time that is n times Config.Grace before nowMS.
func (ld *loader) gracesBefore(nowMS int64, n int) int64 {
	return nowMS - (time.Duration(n) * ld.cfg.Grace).Milliseconds()
}

// narrowIfOld reduces the flows that a survey has chosen to those that can be deferred for long, if that will be necessary. The caller must
// hold the lock.
func (ld *loader) narrowIfOld(sh *shard, df *deferral, nowMS int64) {
	fs, oldMS := df.flows, ld.gracesBefore(nowMS, oldBacklogGraces)
	hasOldBacklog := ld.backlogBefore(fs, oldMS).depth > 0
	if hasOldBacklog && !df.isInherited {
		fs.keepBacklogged(sh, oldMS)
	}
	if hasOldBacklog || df.sweptMS <= oldMS {
		fs.keepLargest()
	}
}

// checkFairness reports whether a deferral may begin or continue, and updates isSharing. The caller must hold the lock.
func (ld *loader) checkFairness(sh *shard, df *deferral, nowMS int64) bool {
	fs, boundMS := df.flows, ld.gracesBefore(nowMS, busyLagGraces)
	if !fs.areSimilar(sh) || sh.timers.age(nowMS) >= longDeferralGraces*ld.cfg.Grace && !fs.areAboutEqual() {
		return false
	}
	isNew := !df.isSweeping && !df.isInherited
	if isNew && ld.backlogBefore(fs, boundMS).depth > 0 && !fs.allHaveReady(sh, ld.gracesBefore(nowMS, maxLagGraces)) {
		return false
	}
	backlog, due := ld.backlogBefore(fs, nowMS), 0
	for _, led := range ld.shards.led {
		due += led.timers.total
	}
	// Sharing makes some of the flows' jobs ready, which must not end it.
	isWaiting := df.isSharing || !fs.allHaveReady(sh, nowMS)
	isLate := sh.timers.age(nowMS) > busyLagGraces*ld.cfg.Grace
	df.isSharing = isWaiting && isLate && backlog.depth <= int64(due) && !backlog.hasLowerPriority && fs.areAboutEqual()
	if !isWaiting || df.isSharing || backlog.depth == 0 {
		df.evenMS = nowMS
	}
	return df.evenMS > boundMS
}

// creditDeferrals gives the deferrals that are sharing their share of the plan's claims.
func (pl *plan) creditDeferrals() {
	var sharing []*deferral
	for _, sh := range pl.d.shards.led {
		if sh.deferral.isActive() && sh.deferral.isSharing {
			sharing = append(sharing, sh.deferral)
		}
	}
	for _, df := range sharing {
		for _, r := range pl.rounds {
			for _, c := range r.claims {
				df.credit = min(roundLimit, df.credit+float64(len(c.taken))/float64(sharingDivisor*len(sharing)))
			}
		}
	}
}

// takeCredit returns how many deferred timers must fire even if no poll takes them. df may be nil.
func (df *deferral) takeCredit() (timers int) {
	if df != nil {
		timers = int(df.credit)
		df.credit -= float64(timers)
	}
	return timers
}
