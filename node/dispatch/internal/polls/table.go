// Package polls holds the waiting polls, matches them with the work that package ready offers, and decides which other nodes get hints. It
// also finds the active leases of a claim.
//
// The leases that a round may grant are reserved in each poll until the result arrives, so a poll never gets more than it requested.
//
// The package has no clock. The caller holds the dispatcher's lock, except to wait for a poll and to read its result.
package polls

import (
	"cmp"
	"container/list"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/node/dispatch/fair"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/ready"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Table holds the polls that are waiting on this node, and the interest of those on other nodes.
type Table struct {
	// Granted counts all leases granted, and Starts those of the last minute.
	Granted uint64
	Starts  ready.Starts

	index       *ready.Index
	leases      *LeaseIndex
	wakePlanner func()
	// byClaim holds the polls that have not completed. seq is the arrival number of the latest.
	byClaim  map[string]*Poll
	seq      uint64
	mixes    *fair.Mixes
	queues   map[string]*queue
	prunedAt time.Time
	// hot lists the queues that may have both a ready execution and a poll to take it. matches counts the calls to Match.
	hot     []*queue
	matches uint64
	peers   map[string]*peer
	outbox  outbox
}

// New returns an empty table.
func New(index *ready.Index, active *LeaseIndex, wakePlanner func()) *Table {
	return &Table{
		index: index, leases: active, wakePlanner: wakePlanner, byClaim: map[string]*Poll{}, mixes: fair.NewMixes(),
		queues: map[string]*queue{}, peers: map[string]*peer{},
	}
}

// Find returns the claim's poll, or nil.
func (t *Table) Find(claimID string) *Poll { return t.byClaim[claimID] }

// Len returns the number of polls.
func (t *Table) Len() int { return len(t.byClaim) }

// All yields the polls in no particular order.
func (t *Table) All() iter.Seq[*Poll] { return maps.Values(t.byClaim) }

// CloseAll closes the polls in order of arrival.
func (t *Table) CloseAll(now time.Time) {
	for _, p := range slices.SortedFunc(t.All(), func(a, b *Poll) int { return cmp.Compare(a.seq, b.seq) }) {
		t.Close(p, now)
	}
}

// queue holds the workers of one queue. It implements ready.Workers.
type queue struct {
	table *Table
	name  string
	work  *ready.Queue
	// refs counts the polls and the peers' interests.
	refs int
	// waitList holds the polls that can take more leases, in order of arrival.
	waitList list.List
	// lastPoll is when a poll last arrived or completed.
	lastPoll time.Time
	// Until congestedUntil, this node is the bottleneck rather than the queue's workers. delayedUntil is the sum from which
	// NoteDelay decides that.
	congestedUntil, delayedUntil time.Time
	// interests lists the peers' interests in the queue. hintPending means that the queue is in outbox.hintPending.
	interests   []*interest
	hintPending bool
	// hintedAt is when a peer last got a hint about the queue.
	hintedAt time.Time
	// hot means that the queue is in Table.hot.
	hot bool
	// exhausted is the number of the last Match that found nothing more to pick from the queue.
	exhausted uint64
	// noPrefetchUntil is when the queue may be prefetched from again.
	noPrefetchUntil time.Time
}

// acquire returns the named queue, creating it if necessary, and adds a reference to it.
func (t *Table) acquire(name string, now time.Time) *queue {
	q := t.queues[name]
	if q == nil {
		q = &queue{table: t, name: name, work: t.index.Acquire(name)}
		t.queues[name] = q
	}
	q.refs++
	t.index.Attend(q.work, q, now)
	return q
}

// Prune drops the queues that have neither work nor workers.
func (t *Table) Prune(now time.Time) {
	if now.Sub(t.prunedAt) < timing.PollMemory {
		return
	}
	t.prunedAt = now
	for name, q := range t.queues {
		if q.refs == 0 && !q.work.IsShared() && !q.HasWorkers(now) {
			t.index.Release(q.work)
			delete(t.queues, name)
		}
	}
}

func (q *queue) WorkArrived() {
	q.table.markHot(q)
	q.table.markChanged(q)
}

func (q *queue) RecentlyPolled(now time.Time, within time.Duration) bool {
	return len(q.interests) > 0 || now.Sub(q.lastPoll) < within
}
func (q *queue) HasWorkers(now time.Time) bool {
	return q.waitList.Len() > 0 || q.RecentlyPolled(now, timing.PollMemory)
}

// IsWaiting reports whether a local poll can take an execution of the queue.
func (t *Table) IsWaiting(name string) bool {
	q := t.queues[name]
	return q != nil && q.waitList.Len() > 0
}

// NoteDelay records how long a round's leases took to reach a poll. By Little's law, the sum of these delays grows
// faster than the clock by a factor equal to the number of leases in flight. A queue with at least an equal share of
// the leases is charged the full delay and a smaller one in proportion, so that a quiet queue beside a busy one does
// not count as congested.
func (t *Table) NoteDelay(leases []*storagev1.Execution, congestedLeases int, began, now time.Time) {
	of := make(map[string]int, 4)
	for _, e := range leases {
		of[e.GetTemplate().GetQueue()]++
	}
	for name, n := range of {
		if q := t.queues[name]; q != nil {
			delay := now.Sub(began) * time.Duration(min(n*len(of), len(leases))) / time.Duration(congestedLeases)
			lead := max(q.delayedUntil.Sub(now), 0) + delay
			q.delayedUntil = now.Add(min(lead, timing.CongestionMemory))
			if lead >= now.Sub(began) { // any lease puts the sum ahead for a moment, and the next plan follows at once
				q.congestedUntil = q.delayedUntil
			}
		}
	}
}

// DemandOf says what a queue's due jobs are waiting for.
func (t *Table) DemandOf(queue string, isNodeBusy bool, now time.Time) timers.Demand {
	switch q := t.queues[queue]; {
	case q == nil || !q.HasWorkers(now):
		return timers.NoWorkers
	case isNodeBusy || q.congestedUntil.After(now):
		return timers.Saturated
	default:
		return timers.HasWorkers
	}
}

// EachCongested calls fn for each congested queue that offers work, with the number of its executions in memory.
func (t *Table) EachCongested(now time.Time, fn func(name string, available int)) {
	for name, q := range t.queues {
		if q.work.IsOffered() && q.congestedUntil.After(now) {
			fn(name, q.work.Available())
		}
	}
}
