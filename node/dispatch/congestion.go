package dispatch

import (
	"math"
	"slices"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// An execution that becomes ready and is claimed later costs two more key writes than one that is leased as its timer
// fires. The extra cost buys fair ordering when workers are the bottleneck. When the node is the bottleneck it only
// does harm: after a brief delay everything would take the expensive path, and the node would never catch up.
//
// So while workers are waiting for the node, due timers stay in the timer index until a poll can take them, for up to
// maxLagGraces. A CPU-bound node makes executions ready hardly faster than it leases them, so doing that would not help
// later timers; its bound is busyLagGraces.
//
// Timers also wait behind ready executions that are within the bound, such as those that a new leader made ready before its workers
// arrived. That backlog then drains, and the shard returns to direct leases. For longer backlogs, see bypass.go and deferral.go.

// SetBusy sets whether the node's bottleneck is CPU, rather than its disk or its peers. The value holds until the next
// call.
func (d *Dispatcher) SetBusy(busy bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.busy = busy
}

// noteDelay records how long a round's leases took to reach a poll. By Little's law, the sum of these delays grows
// faster than the clock by a factor equal to the number of leases in flight. A queue with at least an equal share of
// the leases is charged the full delay and a smaller one in proportion, so that a quiet queue beside a busy one does
// not count as congested. The caller must hold the lock.
func (d *Dispatcher) noteDelay(r *round, leases []*storagev1.Execution) {
	now, of := d.cfg.Clock(), countByQueue(leases)
	for name, n := range of {
		if q := d.queues.byName[name]; q != nil {
			delay := now.Sub(r.began) * time.Duration(min(n*len(of), len(leases))) / time.Duration(d.cfg.CongestedLeases)
			lead := max(q.delayedUntil.Sub(now), 0) + delay
			q.delayedUntil = now.Add(min(lead, congestedGraces*d.cfg.Grace))
			if lead >= now.Sub(r.began) { // any lease puts the sum ahead for a moment, and the next plan follows at once
				q.congestedUntil = q.delayedUntil
			}
		}
	}
}

func countByQueue(leases []*storagev1.Execution) map[string]int {
	counts := make(map[string]int, 4)
	for _, e := range leases {
		counts[e.GetTemplate().GetQueue()]++
	}
	return counts
}

// congestion returns how much longer the shard should fire only the timers that polls take, or a non-positive duration
// if it should fire all of them. Timers fire in order, so this requires that every queue with due timers is congested
// and that none has a backlog that needs fair ordering, unless the plan bypasses it.
func (pl *plan) congestion(sh *shard) time.Duration {
	t := &sh.timers
	if len(t.due) == 0 {
		return 0
	}
	if sh.bypass.isPlanned {
		if slices.ContainsFunc(t.due, func(c dueCount) bool { return !sh.bypass.covers(c.queue) && c.queue.waitList.Len() > 0 }) {
			return 0 // a quiet queue has an idle worker
		}
		return pl.bypassWait(t.oldestMS)
	}
	d, lag := pl.d, time.Duration(pl.nowMS-t.oldestMS)*time.Millisecond
	bound := maxLagGraces * d.cfg.Grace
	if d.busy {
		bound = busyLagGraces * d.cfg.Grace
	}
	rest, isBlocked := time.Duration(math.MaxInt64), false
	for _, c := range t.due {
		q := c.queue
		until := q.congestedUntil
		if sh.deferral.isActive() {
			if !sh.deferral.flows.queues[q.name] {
				continue // the sweep finds its timers
			}
			until = until.Add(congestionSlackGraces * d.cfg.Grace)
		}
		if rest = min(rest, until.Sub(pl.now)); rest <= 0 {
			return 0
		}
		// A poll that waits beside offered work is only waiting for the next round.
		sq := sh.queues[q.name]
		if !sh.handsOver(q) {
			isStarved := q.waitList.Len() > 0 && (sq == nil || sq.mask == 0)
			if isStarved && !(sh.deferral.isActive() && sq.awaitsLoader()) {
				return 0
			}
			isBlocked = isBlocked || sq.blocksDelay(pl.nowMS-bound.Milliseconds())
		}
	}
	if rest == math.MaxInt64 { // the counts are approximate, and have none left for a deferred queue
		return 0
	}
	isOverdue := lag > maxLagGraces*d.cfg.Grace
	if isBlocked || isOverdue {
		if sweptMS, ok := pl.defers(sh); ok {
			lag, bound = time.Duration(pl.nowMS-sweptMS)*time.Millisecond, busyLagGraces*d.cfg.Grace
			rest = min(rest, d.cfg.Grace) // for the next sweep
		} else if isBlocked {
			return 0
		}
	}
	if rest = min(rest, bound-lag); rest > 0 && isOverdue {
		d.overrunUntil = pl.now.Add(congestedGraces * d.cfg.Grace)
	}
	return rest
}

// Overrun reports whether a congested queue has an unthrottled backlog, either ready or long overdue. It also returns
// the total number of leases granted.
func (d *Dispatcher) Overrun() (overrun bool, leases uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.cfg.Clock()
	for _, q := range d.queues.byName {
		if len(q.offers) > 0 && q.heads > congestedDepth && q.congestedUntil.After(now) {
			return true, d.counts.LeasesGranted
		}
	}
	return d.overrunUntil.After(now), d.counts.LeasesGranted
}

// awaitsLoader reports whether none of the ready executions is in memory. sq may be nil. The caller must hold the lock.
func (sq *shardQueue) awaitsLoader() bool {
	return sq != nil && !sq.paused && !slices.ContainsFunc(sq.levels[:], func(lvl *priorityLevel) bool { return lvl != nil && lvl.items > 0 })
}

// blocksDelay reports whether the ready executions, if any, are too many and too old for due timers to wait behind them. The caller
// must hold the lock.
func (sq *shardQueue) blocksDelay(oldMS int64) bool {
	if sq == nil {
		return false
	}
	depth := int64(0)
	for _, lvl := range sq.levels {
		if lvl != nil {
			depth += lvl.depth
		}
	}
	return depth > congestedDepth && slices.ContainsFunc(sq.levels[:], func(lvl *priorityLevel) bool { return lvl != nil && lvl.isOld(oldMS) })
}

// isOld reports whether the level offers nothing, or an execution from oldMS or earlier. That is rarely its next pick, because small
// flows go first.
func (lvl *priorityLevel) isOld(oldMS int64) bool {
	return len(lvl.offers) == 0 || slices.ContainsFunc(lvl.offers, func(t *tenantFlows) bool { return t.isOld(oldMS) })
}

// isOld reports whether the tenant offers an execution from oldMS or earlier.
func (t *tenantFlows) isOld(oldMS int64) bool {
	return slices.ContainsFunc(t.offers, func(f *flow) bool { return f.oldest().dueMS() <= oldMS })
}
