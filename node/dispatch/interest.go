package dispatch

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

const (
	// MaxInterest bounds the number of queues in which one node may register interest. maxPeers bounds the number of
	// such nodes.
	MaxInterest = 10_000
	maxPeers    = 64

	// hintEvery is the minimum interval between hints about one queue.
	hintEvery = 5 * time.Millisecond
	// hintAgain is the interval at which a hint is repeated when nothing has changed, in case the hint or the resulting
	// poll was lost.
	hintAgain = 200 * time.Millisecond
	// interestEvery is the minimum interval between calls to Config.InterestChanged.
	interestEvery = 5 * time.Millisecond
)

// interestTable tracks which queues have waiting polls, on this node and on others, and collects the notifications that
// the planner sends about them. Guarded by Dispatcher.mu.
type interestTable struct {
	wakePlanner chan struct{}

	// peers holds the other nodes that have waiting polls, by name.
	peers  map[string]*peer
	outbox outbox
}

// peer is another node that has waiting polls. Guarded by Dispatcher.mu.
type peer struct {
	name   string
	queues map[string]*interest
	// list is the last list of queues passed to SetInterest.
	list []string
}

// interest records that a peer has polls waiting for a queue. It holds a reference to the queue. Guarded by
// Dispatcher.mu.
type interest struct {
	peer  *peer
	queue *queue
	// hasNew means that work has arrived since the last hint, which was sent at hintedAt.
	hasNew   bool
	hintedAt time.Time
}

// hint tells one node which queues have work.
type hint struct {
	node   string
	queues []string
}

// outbox collects the notifications to send after a plan. Guarded by Dispatcher.mu.
type outbox struct {
	// hintPending lists the queues that may have work for other nodes' polls.
	hintPending []*queue
	hints       []hint
	// wanted is the set of queues with a blocking poll on their wait list. reported is that set as of the last call to
	// Interest.
	wanted, reported map[string]struct{}
	// unreported means that wanted has gained a queue that is not in reported. changed means that
	// Config.InterestChanged is to be called, and changedAt is when that was last decided.
	unreported, changed bool
	changedAt           time.Time
}

// SetInterest replaces the list of queues for which polls are waiting on another node. Pass an empty list when the node
// is gone. Queues beyond MaxInterest and nodes beyond 64 are ignored; their polls must find work without hints.
//
// Config.Hint is called for a queue that has work that no local poll takes: once when the interest is registered, and
// again whenever more work arrives.
func (d *Dispatcher) SetInterest(node string, queues []string) {
	queues = queues[:min(len(queues), MaxInterest)]
	d.mu.Lock()
	defer d.mu.Unlock()
	p := d.interest.peers[node]
	switch {
	case p == nil && (len(queues) == 0 || len(d.interest.peers) == maxPeers):
		return
	case p == nil:
		p = &peer{name: node, queues: map[string]*interest{}}
		d.interest.peers[node] = p
	case slices.Equal(p.list, queues):
		return
	}
	p.list = slices.Clone(queues)
	wanted := make(map[string]bool, len(queues))
	for _, name := range queues {
		wanted[name] = true
		if p.queues[name] == nil {
			d.addInterest(p, name)
		}
	}
	for name, in := range p.queues {
		if !wanted[name] {
			d.removeInterest(in)
		}
	}
	if len(p.queues) == 0 {
		delete(d.interest.peers, node)
	}
	signal(d.wakePlanner)
}

// addInterest registers a peer's interest in a queue. The caller must hold the lock.
func (d *Dispatcher) addInterest(p *peer, name string) {
	q := d.queues.acquire(name)
	d.noteWorker(q, d.cfg.Clock())
	in := &interest{peer: p, queue: q, hasNew: true}
	p.queues[name] = in
	q.interests = append(q.interests, in)
	d.interest.scheduleHint(q)
}

// removeInterest removes a peer's interest in a queue. The caller must hold the lock.
func (d *Dispatcher) removeInterest(in *interest) {
	q := in.queue
	delete(in.peer.queues, q.name)
	q.interests = slices.DeleteFunc(q.interests, func(other *interest) bool { return other == in })
	d.queues.unref(q, 1)
}

// Interest returns the sorted names of at most MaxInterest queues for which local polls are waiting and can take more
// leases. Non-blocking polls are not counted, so that a poll forwarded from another node does not attract hints to this
// one.
func (d *Dispatcher) Interest() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	o := &d.interest.outbox
	o.reported, o.unreported = maps.Clone(o.wanted), false
	list := slices.Sorted(maps.Keys(o.wanted))
	return list[:min(len(list), MaxInterest)]
}

// availableNow estimates how many executions a poll of the queue could get immediately. The caller must hold the lock.
func (q *queue) availableNow() int {
	if len(q.offers) == 0 {
		return 0
	}
	return q.heads
}

// Offers returns those of the given queues from which a poll might get an execution immediately.
func (d *Dispatcher) Offers(queues []string) (some []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, name := range queues {
		if q := d.queues.byName[name]; q != nil && q.availableNow() > 0 {
			some = append(some, name)
		}
	}
	return some
}

// markChanged records that the queue may have new work for interested peers. The caller must hold the lock.
func (it *interestTable) markChanged(q *queue) {
	for _, in := range q.interests {
		in.hasNew = true
	}
	it.scheduleHint(q)
}

// scheduleHint makes the next plan check whether to send hints about the queue. The caller must hold the lock.
func (it *interestTable) scheduleHint(q *queue) {
	if !q.hintPending && len(q.interests) > 0 && q.availableNow() > 0 {
		q.hintPending = true
		it.outbox.hintPending = append(it.outbox.hintPending, q)
	}
}

// countWaiter adds by, which is 1 or -1, to the number of blocking polls on the queue's wait list. The caller must hold the lock.
func (it *interestTable) countWaiter(q *queue, by int) {
	o := &it.outbox
	q.waiting += by
	switch {
	case q.waiting == 0:
		delete(o.wanted, q.name)
	case q.waiting == 1 && by > 0:
		o.wanted[q.name] = struct{}{}
		if _, reported := o.reported[q.name]; !reported {
			o.unreported = true
		}
	}
}

// pollLeft is called when p leaves q's wait list, and schedules hints about the work that remains. A non-blocking poll
// that took nothing suggests that there is nothing to take, so the work is then hinted at the repeat interval rather
// than as new. The caller must hold the lock.
func (it *interestTable) pollLeft(q *queue, p *poll) {
	if q.waitList.Len() > 0 || len(q.interests) == 0 || q.availableNow() == 0 {
		return
	}
	if p.waits || len(p.got)+p.reserved > 0 {
		it.markChanged(q)
	}
	it.scheduleHint(q)
	signal(it.wakePlanner)
}

// interest schedules a call to Config.InterestChanged if there is unreported interest.
func (pl *plan) interest() {
	o := &pl.d.interest.outbox
	if !o.unreported {
		return
	}
	if rest := interestEvery - pl.now.Sub(o.changedAt); rest > 0 {
		pl.wakeAfter(rest)
		return
	}
	o.unreported, o.changed, o.changedAt = false, true, pl.now
}

// hints collects hints for the queues that have work and interested peers but no local poll.
func (pl *plan) hints() {
	o := &pl.d.interest.outbox
	if len(o.hintPending) == 0 {
		return
	}
	kept := o.hintPending[:0]
	at := map[*peer]int{}
	for _, q := range o.hintPending {
		if q.hintPending = len(q.interests) > 0 && q.availableNow() > 0 && q.waitList.Len() == 0; !q.hintPending {
			continue
		}
		kept = append(kept, q)
		if to := pl.nextToHint(q); to != nil {
			i, ok := at[to]
			if !ok {
				i = len(o.hints)
				at[to] = i
				o.hints = append(o.hints, hint{node: to.name})
			}
			o.hints[i].queues = append(o.hints[i].queues, q.name)
		}
	}
	clear(o.hintPending[len(kept):])
	o.hintPending = kept
	// Queues are added to hintPending in map order, and the simulation must be deterministic.
	slices.SortFunc(o.hints, func(a, b hint) int { return cmp.Compare(a.node, b.node) })
}

// nextToHint returns the node that gets a hint about q now, if any. The nodes take turns, or each would send a poll for every job.
func (pl *plan) nextToHint(q *queue) *peer {
	if rest := hintEvery - pl.now.Sub(q.hintedAt); rest > 0 {
		pl.wakeAfter(rest)
		return nil
	}
	for i, in := range q.interests {
		if rest := hintAgain - pl.now.Sub(in.hintedAt); rest > 0 && !in.hasNew {
			pl.wakeAfter(rest)
			continue
		}
		in.hasNew, in.hintedAt, q.hintedAt = false, pl.now, pl.now
		q.interests = append(slices.Delete(q.interests, i, i+1), in)
		pl.wakeAfter(hintEvery)
		return in.peer
	}
	return nil
}

// notify invokes the callbacks that the last plan scheduled. It does not hold the lock while they run.
func (d *Dispatcher) notify() {
	d.mu.Lock()
	o := &d.interest.outbox
	hints, changed := o.hints, o.changed
	o.hints, o.changed = nil, false
	starved := d.limiter.starved
	d.limiter.starved = false
	for _, h := range hints {
		d.counts.Hints += uint64(len(h.queues))
	}
	d.mu.Unlock()
	for _, h := range hints {
		d.cfg.Hint(h.node, h.queues)
	}
	if changed {
		d.cfg.InterestChanged()
	}
	if starved {
		d.cfg.Starved()
	}
}
