package dispatch

import (
	"time"

	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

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
			q.delayedUntil = now.Add(min(lead, timing.CongestionMemory))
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

// demandOf says what a queue's due jobs are waiting for. The caller must hold the lock.
func (d *Dispatcher) demandOf(queue string, now time.Time) timers.Demand {
	switch q := d.queues.byName[queue]; {
	case q == nil || !q.hasWorkers(now):
		return timers.NoWorkers
	case (d.busy || q.congestedUntil.After(now)) && !d.cfg.ClockStands:
		return timers.Saturated
	default:
		return timers.HasWorkers
	}
}

// Overrun reports whether a congested queue has an unthrottled backlog, either ready or overdue. It also returns
// the total number of leases granted.
func (d *Dispatcher) Overrun() (overrun bool, leases uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	now, due, isOverdue := d.cfg.Clock(), map[string]int{}, map[string]bool{}
	for _, sh := range d.shards.led {
		for b := range sh.timers.Backlogs(now) {
			due[b.Queue] += b.Jobs
			isOverdue[b.Queue] = isOverdue[b.Queue] || b.Waited > timing.Overdue
		}
	}
	for name, q := range d.queues.byName {
		if len(q.offers) > 0 && q.congestedUntil.After(now) && (isOverdue[name] || q.heads-due[name] > overrunDepth) {
			return true, d.counts.LeasesGranted
		}
	}
	return false, d.counts.LeasesGranted
}
