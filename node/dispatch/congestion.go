package dispatch

import (
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// An execution that becomes ready before it is claimed costs up to twice as much as one that is fired into a poll's hands. That buys
// fair turns where workers are scarce. Where the node is, it only makes things worse: a moment's delay would have everything go
// by ready from then on, and the node would never catch up. So while workers wait for the node, what is due waits for them in the
// timer index, up to maxLagGraces. A busy node makes ready hardly faster than it hands out, so that to do so would bring no later timer
// forward: there it is busyLagGraces.

// SetBusy says whether the node's processors are what is scarce, and not its disk or its peers. It holds until it is said again.
func (d *Dispatcher) SetBusy(busy bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.busy = busy
}

// noteDelay counts the time that the leases of a round took to reach a poll. By Little's law the sum of such times grows as many times
// faster than the clock as there are leases on their way. It counts in full for queues that have an even part of the leases, and for
// lesser ones by their part: a trickle beside a flood is not congested. Locked.
func (d *Dispatcher) noteDelay(r *round, leases []*storagev1.Execution) {
	now, of := d.cfg.Clock(), countByQueue(leases)
	for name, n := range of {
		if q := d.queues.byName[name]; q != nil {
			delay := now.Sub(r.began) * time.Duration(min(n*len(of), len(leases))) / time.Duration(d.cfg.CongestedLeases)
			q.congestedUntil = now.Add(min(max(q.congestedUntil.Sub(now), 0)+delay, congestedGraces*d.cfg.Grace))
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

// congestion is for how much longer a shard fires only what polls take; 0 or less: it does not. As timers fire in order, that takes all
// queues with something due to be congested, and none with a backlog, among which turns count.
func (pl *plan) congestion(sh *shard) time.Duration {
	t := &sh.timers
	if len(t.due) == 0 {
		return 0
	}
	d, lag := pl.d, time.Duration(pl.nowMS-t.cohorts.oldestMS())*time.Millisecond
	rest := maxLagGraces*d.cfg.Grace - lag
	if d.busy {
		rest = busyLagGraces*d.cfg.Grace - lag
	}
	for _, c := range t.due {
		q := c.queue
		if rest = min(rest, q.congestedUntil.Sub(pl.now)); rest <= 0 {
			return 0
		}
		if !sh.handsOver(q) && (q.hungry.Len() > 0 || sh.depth(q) > congestedDepth) {
			return 0
		}
	}
	if lag > maxLagGraces*d.cfg.Grace {
		d.overrunUntil = pl.now.Add(congestedGraces * d.cfg.Grace)
	}
	return rest
}

// Overrun says whether a backlog that may start waits in a queue whose workers wait for the node, be it ready or due for long, and how many
// leases have been granted so far.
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

// depth is how many executions of a queue are ready, as far as is known. Locked.
func (sh *shard) depth(q *queue) (n int) {
	sq := sh.queues[q.name]
	if sq == nil {
		return 0
	}
	for _, b := range sq.bands {
		if b != nil {
			n += int(b.depth)
		}
	}
	return n
}

// cohorts count a shard's due timers by when they fell due, in the order they were noticed. One that came overdue is as young as the last.
type cohorts []cohort

type cohort struct {
	atMS int64
	n    int
}

func (all *cohorts) add(atMS int64) {
	if len(*all) == 0 || atMS-(*all)[len(*all)-1].atMS >= cohortMS {
		*all = append(*all, cohort{atMS: atMS})
	}
	(*all)[len(*all)-1].n++
}

// oldestMS is when the first fell due. Without any it is 0: what is due and not counted may be of any age.
func (all *cohorts) oldestMS() int64 {
	if len(*all) == 0 {
		return 0
	}
	return (*all)[0].atMS
}

// remove takes off the n oldest.
func (all *cohorts) remove(n int) {
	for n > 0 && len(*all) > 0 {
		first := &(*all)[0]
		taken := min(n, first.n)
		n -= taken
		if first.n -= taken; first.n == 0 {
			*all = (*all)[1:]
		}
	}
}
