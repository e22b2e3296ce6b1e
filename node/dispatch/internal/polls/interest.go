package polls

import (
	"cmp"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
)

const (
	// MaxInterest bounds the number of queues in which one node may register interest. maxPeers bounds the number of
	// such nodes.
	MaxInterest = 10_000
	maxPeers    = 64
)

// peer is another node that has waiting polls.
type peer struct {
	name   string
	queues map[string]*interest
	// list is the last list of queues passed to SetInterest.
	list []string
}

// interest records that a peer has polls waiting for a queue. It holds a reference to the queue.
type interest struct {
	peer  *peer
	queue *queue
	// hasNew means that work has arrived since the last hint, which was sent at hintedAt.
	hasNew   bool
	hintedAt time.Time
}

// Hint tells one node which queues have work.
type Hint struct {
	Node   string
	Queues []string
}

// outbox collects the hints to send after a plan.
type outbox struct {
	// hintPending lists the queues that may have work for other nodes' polls.
	hintPending []*queue
	hints       []Hint
}

// SetInterest replaces the list of queues for which polls are waiting on another node.
func (t *Table) SetInterest(node string, queues []string, now time.Time) {
	queues = queues[:min(len(queues), MaxInterest)]
	p := t.peers[node]
	switch {
	case p == nil && (len(queues) == 0 || len(t.peers) == maxPeers):
		return
	case p == nil:
		p = &peer{name: node, queues: map[string]*interest{}}
		t.peers[node] = p
	case slices.Equal(p.list, queues):
		return
	}
	p.list = slices.Clone(queues)
	wanted := make(map[string]bool, len(queues))
	for _, name := range queues {
		wanted[name] = true
		if p.queues[name] == nil {
			q := t.acquire(name, now)
			p.queues[name] = &interest{peer: p, queue: q, hasNew: true}
			q.interests = append(q.interests, p.queues[name])
			t.scheduleHint(q)
		}
	}
	for name, in := range p.queues {
		if !wanted[name] {
			delete(p.queues, name)
			in.queue.interests = slices.DeleteFunc(in.queue.interests, func(other *interest) bool { return other == in })
			in.queue.refs--
		}
	}
	if len(p.queues) == 0 {
		delete(t.peers, node)
	}
	t.wakePlanner()
}

// markChanged records that the queue may have new work for interested peers.
func (t *Table) markChanged(q *queue) {
	for _, in := range q.interests {
		in.hasNew = true
	}
	t.scheduleHint(q)
}

// scheduleHint makes the next plan check whether to send hints about the queue.
func (t *Table) scheduleHint(q *queue) {
	if !q.hintPending && len(q.interests) > 0 && q.work.Available() > 0 {
		q.hintPending = true
		t.outbox.hintPending = append(t.outbox.hintPending, q)
	}
}

// pollLeft is called when p leaves q's wait list, and schedules hints about the work that remains. A non-blocking poll
// that took nothing suggests that there is nothing to take, so the work is then hinted at the repeat interval rather
// than as new.
func (t *Table) pollLeft(q *queue, p *Poll) {
	if q.waitList.Len() > 0 || len(q.interests) == 0 || q.work.Available() == 0 {
		return
	}
	if p.waits || len(p.got)+p.reserved > 0 {
		t.markChanged(q)
	}
	t.scheduleHint(q)
	t.wakePlanner()
}

// PlanHints collects hints for the queues that have work and interested peers but no local poll.
func (t *Table) PlanHints(a *timing.Alarm) {
	o := &t.outbox
	if len(o.hintPending) == 0 {
		return
	}
	kept := o.hintPending[:0]
	at := map[*peer]int{}
	for _, q := range o.hintPending {
		if q.hintPending = len(q.interests) > 0 && q.work.Available() > 0 && q.waitList.Len() == 0; !q.hintPending {
			continue
		}
		kept = append(kept, q)
		if to := t.nextToHint(q, a); to != nil {
			i, ok := at[to]
			if !ok {
				i = len(o.hints)
				at[to] = i
				o.hints = append(o.hints, Hint{Node: to.name})
			}
			o.hints[i].Queues = append(o.hints[i].Queues, q.name)
		}
	}
	clear(o.hintPending[len(kept):])
	o.hintPending = kept
	// Queues are added to hintPending in map order, and the simulation must be deterministic.
	slices.SortFunc(o.hints, func(a, b Hint) int { return cmp.Compare(a.Node, b.Node) })
}

// nextToHint returns the node that gets a hint about q now, if any. The nodes take turns, or each would send a poll for every job.
func (t *Table) nextToHint(q *queue, a *timing.Alarm) *peer {
	if a.WaitsUntil(q.hintedAt.Add(timing.HintEvery)) {
		return nil
	}
	for i, in := range q.interests {
		if !in.hasNew && a.WaitsUntil(in.hintedAt.Add(timing.HintAgain)) {
			continue
		}
		in.hasNew, in.hintedAt, q.hintedAt = false, a.Now, a.Now
		q.interests = append(slices.Delete(q.interests, i, i+1), in)
		a.WakeAfter(timing.HintEvery)
		return in.peer
	}
	return nil
}

// TakeHints returns what PlanHints has scheduled since the last call.
func (t *Table) TakeHints() (hints []Hint) {
	hints, t.outbox.hints = t.outbox.hints, nil
	return hints
}
