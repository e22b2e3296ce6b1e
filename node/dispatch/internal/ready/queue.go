package ready

import (
	"cmp"
	"time"

	"github.com/carillon-scheduler/carillon/node/dispatch/fair"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Workers is what the index knows about the polls of a queue. Package polls implements it.
type Workers interface {
	// WorkArrived is called when the queue gains an execution or an offer.
	WorkArrived()
	// RecentlyPolled reports whether the queue was polled within the given time, or has polls waiting on another node.
	RecentlyPolled(now time.Time, within time.Duration) bool
	// HasWorkers reports whether the queue has a waiting poll, or was polled within timing.PollMemory.
	HasWorkers(now time.Time) bool
}

type noWorkers struct{}

func (noWorkers) WorkArrived()                                 {}
func (noWorkers) RecentlyPolled(time.Time, time.Duration) bool { return false }
func (noWorkers) HasWorkers(time.Time) bool                    { return false }

// Queue is the index's state for one queue across all shards. It exists while it is referenced, by its shardQueues or its workers.
type Queue struct {
	name    string
	refs    int
	order   fair.Priorities
	workers Workers
	// throttledAt is when the queue's limits last throttled it, by Config.Clock. It is zero if they never have.
	throttledAt time.Time
	// timeSlice tracks this leader's position among the leaders that compete for the queue's permits.
	timeSlice shares.TimeSlice
	// offers lists the shardQueues that offer work.
	offers []*shardQueue
	// heads is the sum of Level.executions.
	heads int
	// dormant means that the queue was evicted because it has no workers. It is not loaded until one arrives.
	dormant bool
}

// Acquire returns the named queue, creating it if necessary, and adds a reference to it.
func (ix *Index) Acquire(name string) *Queue {
	q := ix.queues[name]
	if q == nil {
		q = &Queue{name: name, workers: noWorkers{}}
		ix.weigh(q)
		ix.queues[name] = q
	}
	q.refs++
	return q
}

func (ix *Index) weigh(q *Queue) {
	q.order.SetWeights(cmp.Or(ix.shares[q.name], fair.DefaultShares()), ix.weights)
}

// Release drops a reference.
func (ix *Index) Release(q *Queue) {
	if q.refs--; q.refs == 0 {
		delete(ix.queues, q.name)
	}
}

// IsShared reports whether the queue has more than one reference.
func (q *Queue) IsShared() bool { return q.refs > 1 }

// Attend must be called before a poll or a peer's interest is recorded in w. It resumes the loads and permit requests that were
// suspended because q had no workers.
func (ix *Index) Attend(q *Queue, w Workers, now time.Time) {
	q.workers = w
	ix.Limiter.starved = ix.Limiter.starved || !q.throttledAt.IsZero() && !w.HasWorkers(now)
	if !q.dormant {
		return
	}
	q.dormant = false
	for _, sh := range ix.shards {
		if sq := sh.queues[q.name]; sq != nil {
			for lvl := range sq.allLevels {
				ix.Loader.schedule(lvl)
			}
		}
	}
}

// IsOffered reports whether any shard offers work.
func (q *Queue) IsOffered() bool { return len(q.offers) > 0 }

// Available estimates how many executions a poll of the queue could get immediately.
func (q *Queue) Available() int {
	if len(q.offers) == 0 {
		return 0
	}
	return max(1, q.heads)
}

// IsLimited reports whether the queue has limits, according to a shard that offers its work.
func (q *Queue) IsLimited() bool {
	return len(q.offers) > 0 && q.offers[0].shard.permits.Limits(shares.Name{Of: storagev1.LimitOf_LIMIT_OF_QUEUE, Name: q.name}) != nil
}

// Offers reports whether the named queue offers work, and whether its work has been evicted until a worker arrives.
func (ix *Index) Offers(name string) (isOffered, isDormant bool) {
	q := ix.queues[name]
	return q != nil && q.Available() > 0, q != nil && q.dormant
}

// shardQueue holds the ready executions of one queue in one shard.
type shardQueue struct {
	shard *Shard
	queue *Queue
	// levels is indexed by rank: levels[0] is priority 9.
	levels [priorities]*Level
	// mask has a bit for each rank that offers work. It equals has, or is 0 while the queue's limit throttles it.
	mask uint16
	// has has a bit for each rank with work, ignoring the queue's limit.
	has uint16
	// offeredAt is the index in queue.offers, or -1.
	offeredAt int
	// paused means that the queue is paused, so no keys are kept in memory or offered.
	paused bool
	// largest is the largest lease size of the executions that have been in memory since the shard's queue was last empty.
	largest int
}

// setMask records which levels of sq have work, and offers them unless the queue's limit throttles it. A throttled
// priority stays active in the scheduler, so it makes up for the picks that it misses.
func (sq *shardQueue) setMask(mask uint16) {
	sq.queue.order.Change(sq.has, mask)
	switch sq.has = mask; {
	case mask == 0:
		delete(sq.shard.throttled.queues, sq)
	case sq.shard.ix.Limiter.throttlesQueue(sq):
		mask = 0
	}
	sq.mask = mask
	sq.offer()
}

// offer adds sq to its queue's offers or removes it, according to sq.mask.
func (sq *shardQueue) offer() {
	q := sq.queue
	has := sq.mask != 0
	switch {
	case has && sq.offeredAt < 0:
		sq.offeredAt = len(q.offers)
		q.offers = append(q.offers, sq)
		q.workers.WorkArrived()
	case !has && sq.offeredAt >= 0:
		last := q.offers[len(q.offers)-1]
		q.offers[sq.offeredAt] = last
		last.offeredAt = sq.offeredAt
		q.offers[len(q.offers)-1] = nil
		q.offers = q.offers[:len(q.offers)-1]
		sq.offeredAt = -1
	}
}

func (sq *shardQueue) allLevels(yield func(*Level) bool) {
	for _, lvl := range &sq.levels {
		if lvl != nil && !yield(lvl) {
			return
		}
	}
}

// flow returns the flow of a fairness key at the given rank, or nil if it is not in memory.
func (sq *shardQueue) flow(rank int, tenant, key string) *flow {
	lvl := sq.levels[rank]
	if lvl == nil {
		return nil
	}
	return lvl.flows[lvl.prefix+tenant+"\x00"+key+"\x00"]
}
