package polls

import (
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
)

// The state machine decides whether an execution may be prefetched. A refused pick has already been charged to its tenant and key, and must
// be read again, so a queue that has shown such an execution is left alone for prefetchPause.
const prefetchPause = time.Second

// hintReserve is how many executions of a queue are not prefetched while polls on other nodes may be waiting for them.
const hintReserve = 32

// IsPrefetching reports whether the picks that Match is making for the poll are beyond the worker's free slots.
func (p *Poll) IsPrefetching() bool { return p.isPrefetching }

// prefetch picks executions for a poll whose free slots are filled. It picks from all of the poll's queues or from none, because a worker
// that prefetched from some would never have a free slot for the others.
func (t *Table) prefetch(p *Poll, rounds Rounds, a *timing.Alarm) {
	if slices.ContainsFunc(p.queues, func(q *queue) bool { return q.needsFreeSlot(p.Request.Prefetch, a.Now) }) {
		t.Close(p, a.Now)
		return
	}
	p.isPrefetching = true
	t.fill(p, rounds, a)
	p.isPrefetching = false
	if p.reserved > 0 {
		t.dequeue(p)
	}
}

// needsFreeSlot reports whether the queue offers work of which n executions should not wait in a worker. They must not take the last
// executions, or the permits of a limit, from polls on other nodes.
func (q *queue) needsFreeSlot(n int, now time.Time) bool {
	isContended := len(q.interests) > 0 && (q.work.Available() < n+hintReserve || q.work.IsLimited())
	return q.work.IsOffered() && (isContended || now.Before(q.noPrefetchUntil))
}

// ObservePrefetch pauses prefetching from the queues in which the result of a claim shows executions that may not be prefetched.
func (t *Table) ObservePrefetch(res *result.Result, now time.Time) {
	pause := func(name string) {
		if q := t.queues[name]; q != nil {
			q.noPrefetchUntil = now.Add(prefetchPause)
		}
	}
	pause(res.UnprefetchableQueue)
	for _, e := range res.Leases {
		if !e.Prefetched && !spec.MayPrefetch(e) {
			pause(e.Template.GetQueue())
		}
	}
}
