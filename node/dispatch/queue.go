package dispatch

import (
	"container/list"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
)

// queueTable holds the queues that are in use on this node. Queues are reference counted. Guarded by Dispatcher.mu.
type queueTable struct {
	fair *fairQueue

	byName map[string]*queue
	// hot lists the queues that may have both a ready execution and a poll to take it.
	hot []*queue
	// polled holds a reference to the queues that were polled recently, so that they remember it. It was last pruned at prunedAt.
	polled   []*queue
	prunedAt time.Time
}

// queue is the state of one queue across all shards led here. It exists while it is referenced. Guarded by
// Dispatcher.mu.
type queue struct {
	name string
	priorityScheduler
	// refs counts the references from polls, queueTable.polled, shardQueues and peers' interests.
	refs int
	// waitList holds the polls that can take more leases, in order of arrival.
	waitList list.List
	// lastPoll is when a poll last arrived or completed. It is zero unless the queue is in queueTable.polled.
	lastPoll time.Time
	// Until congestedUntil, this node is the bottleneck rather than the queue's workers. delayedUntil is the sum from which
	// noteDelay decides that.
	congestedUntil, delayedUntil time.Time
	// throttledAt is when the queue's limits last throttled it, by Config.Clock. It is zero if they never have.
	throttledAt time.Time
	// timeSlice tracks this leader's position among the leaders that compete for the queue's permits.
	timeSlice timeSlice
	// offers lists the shardQueues that offer work.
	offers []*shardQueue
	// heads counts the ready keys in memory.
	heads int
	// waiting counts the blocking polls in waitList.
	waiting int
	// interests lists the peers' interests in the queue. hintPending means that the queue is in outbox.hintPending.
	interests   []*interest
	hintPending bool
	// hintedAt is when a peer last got a hint about the queue.
	hintedAt time.Time
	// hot means that the queue is in queueTable.hot.
	hot bool
	// dormant means that the queue was evicted because it has no workers. It is not loaded until one arrives.
	dormant bool
	// exhausted is the number of the last plan that found nothing more to pick from the queue.
	exhausted uint64
}

// acquire returns the named queue, creating it if necessary, and adds a reference to it. The caller must hold the lock.
func (qt *queueTable) acquire(name string) *queue {
	q := qt.byName[name]
	if q == nil {
		q = &queue{name: name}
		q.init(qt.fair.sharesOf(name))
		qt.byName[name] = q
	}
	q.refs++
	return q
}

// unref drops n references to q, which may be nil. The caller must hold the lock.
func (qt *queueTable) unref(q *queue, n int) {
	if q == nil || n == 0 {
		return
	}
	if q.refs -= n; q.refs == 0 {
		delete(qt.byName, q.name)
	}
}

// notePoll records the arrival of a poll. The caller must hold the lock.
func (qt *queueTable) notePoll(q *queue, now time.Time) {
	if q.lastPoll.IsZero() {
		qt.polled = append(qt.polled, qt.acquire(q.name))
	}
	q.lastPoll = now
}

// releaseIdle drops the queues that have nothing but an old poll. The caller must hold the lock.
func (qt *queueTable) releaseIdle(now time.Time) {
	if now.Sub(qt.prunedAt) < timing.PollMemory {
		return
	}
	qt.prunedAt = now
	qt.polled = slices.DeleteFunc(qt.polled, func(q *queue) bool {
		if q.refs == 1 && !q.recentlyPolled(now) {
			qt.unref(q, 1)
		}
		return q.refs == 0
	})
}

// markHot adds q to the hot list if it has both work and a waiting poll. The planner removes it when that is no longer
// true. The caller must hold the lock.
func (qt *queueTable) markHot(q *queue) {
	if !q.hot && len(q.offers) > 0 && q.waitList.Len() > 0 {
		q.hot = true
		qt.hot = append(qt.hot, q)
	}
}

// setMask records which levels of sq have work, and offers them unless the queue's limit throttles it. A throttled
// priority stays active in the scheduler, so it makes up for the picks that it misses. The caller must hold the lock.
func (ix *readyIndex) setMask(sq *shardQueue, mask uint16) {
	sq.queue.change(sq.has, mask)
	switch sq.has = mask; {
	case mask == 0:
		delete(sq.shard.limits.queues, sq)
	case ix.limiter.throttlesQueue(sq):
		mask = 0
	}
	sq.mask = mask
	ix.offer(sq)
}

// offer adds sq to its queue's offers or removes it, according to sq.mask. The caller must hold the lock.
func (ix *readyIndex) offer(sq *shardQueue) {
	q := sq.queue
	has := sq.mask != 0
	switch {
	case has && sq.offeredAt < 0:
		sq.offeredAt = len(q.offers)
		q.offers = append(q.offers, sq)
		ix.queues.markHot(q)
		ix.interest.markChanged(q)
	case !has && sq.offeredAt >= 0:
		last := q.offers[len(q.offers)-1]
		q.offers[sq.offeredAt] = last
		last.offeredAt = sq.offeredAt
		q.offers[len(q.offers)-1] = nil
		q.offers = q.offers[:len(q.offers)-1]
		sq.offeredAt = -1
	}
}

// reactivate schedules loads for a dormant queue, and reports whether it was dormant. The caller must hold the lock.
func (ix *readyIndex) reactivate(q *queue) bool {
	if !q.dormant {
		return false
	}
	q.dormant = false
	for _, sh := range ix.shards.led {
		if sq := sh.queues[q.name]; sq != nil {
			for _, lvl := range sq.levels {
				if lvl != nil {
					ix.scheduleLoad(lvl)
				}
			}
		}
	}
	return true
}

// recentlyPolled reports whether q was polled within timing.PollMemory or has polls waiting on another node.
func (q *queue) recentlyPolled(now time.Time) bool {
	return len(q.interests) > 0 || now.Sub(q.lastPoll) < timing.PollMemory
}

// hasWorkers reports whether q has a waiting poll or was recently polled.
func (q *queue) hasWorkers(now time.Time) bool { return q.waitList.Len() > 0 || q.recentlyPolled(now) }

// noteWorker must be called before a poll or a peer's interest is recorded for q. It resumes the loads and permit
// requests that were suspended because q had no workers. The caller must hold the lock.
func (d *Dispatcher) noteWorker(q *queue, now time.Time) {
	d.ready.reactivate(q)
	d.limiter.starved = d.limiter.starved || !q.throttledAt.IsZero() && !q.hasWorkers(now)
}
