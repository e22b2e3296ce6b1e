package dispatch

import (
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
)

const (
	// longDeferralGraces is the age, in multiples of Config.Grace, from which only flows of about equal size stay deferred. A deferral
	// gets about as old as the backlog at which it begins, so it chooses such flows if the backlog is older than oldBacklogGraces.
	longDeferralGraces = 300
	oldBacklogGraces   = 150
	// sharingDivisor is the inverse of the share of the leases that deferred flows get while a smaller backlog drains.
	sharingDivisor = 4
	// maxNarrowedTimers is the most timers with which a deferral drops flows instead of being flushed.
	maxNarrowedTimers = 4 * sweepRows
	// sharePeriodGraces is the length of a sharePeriod.
	sharePeriodGraces = 100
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
	if df.isLong = hasOldBacklog || df.sweptMS <= oldMS; df.isLong {
		fs.keepLargest()
	}
}

// narrow stops deferring flows that the sweep has shown to be too small for a long deferral. Their timers then fire ahead, which delays
// all others, so it does that only while they are few. The caller must hold the lock.
func (ld *loader) narrow(sh *shard, df *deferral, nowMS int64) {
	age := sh.timers.age(nowMS)
	df.isLong = df.isLong || age >= oldBacklogGraces*ld.cfg.Grace
	if df.isLong && df.isActive() && sh.timers.total <= maxNarrowedTimers && age < longDeferralGraces*ld.cfg.Grace && !df.flows.areAboutEqual() {
		df.flows.keepLargest()
		df.rewindMS = min(df.rewindMS, nowMS-age.Milliseconds())
		ld.rewind(sh, df)
	}
}

// checkFairness reports whether a deferral may begin or continue, and updates isSharing. The caller must hold the lock.
func (ld *loader) checkFairness(sh *shard, df *deferral, nowMS int64) bool {
	ld.narrow(sh, df, nowMS)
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
	// Sharing makes some of the flows' jobs ready, which must not end it. Nor must newer executions, such as triggered runs.
	isWaiting := df.isSharing || !fs.allHaveReady(sh, max(df.surveyedMS, sh.timers.oldestMS))
	isLate := sh.timers.age(nowMS) > busyLagGraces*ld.cfg.Grace
	df.isSharing = isWaiting && isLate && backlog.depth <= int64(due) && !backlog.hasLowerPriority && fs.areAboutEqual()
	if !isWaiting || df.isSharing || backlog.depth == 0 {
		df.evenMS = nowMS
	}
	if p := df.period; !isWaiting || p.beganMS <= ld.gracesBefore(nowMS, sharePeriodGraces) {
		df.period = sharePeriod{beganMS: nowMS, ready: backlog.depth, due: due, ahead: map[fsm.TimerFlow]int{}}
		if isWaiting && backlog.depth >= p.ready && due >= p.due && p.wasUnfair(fs) {
			return false
		}
	}
	return df.evenMS > boundMS
}

// sharePeriod compares the deferred flows with those that fire ahead. These may get more while the node is catching up, but not in a
// lasting overload.
type sharePeriod struct {
	// ready and due are the node's backlogs at beganMS.
	beganMS, ready int64
	due            int
	// fired counts the deferred timers that have fired. ahead counts the others by flow, or by tenant if that has no deferred flow.
	fired int
	ahead map[fsm.TimerFlow]int
}

func (p *sharePeriod) countAhead(fs *deferredFlows, timers []aheadTimer) {
	for _, t := range timers {
		if tenant := withoutKey(t.flow); fs.tenants[tenant] {
			p.ahead[t.flow]++
		} else if t.flow.Queue != "" {
			p.ahead[tenant]++
		}
	}
}

// wasUnfair reports whether a tenant or key has fired clearly more timers than the average deferred one.
func (p *sharePeriod) wasUnfair(fs *deferredFlows) bool {
	for f, n := range p.ahead {
		rivals := len(fs.tenants)
		if fs.tenants[withoutKey(f)] {
			rivals = len(fs.timers)
		}
		if n > rareKeyTimers && flowSize(f, n*rivals) > equalSpread*flowSize(fsm.TimerFlow{Priority: fs.priority}, p.fired) {
			return true
		}
	}
	return false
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
