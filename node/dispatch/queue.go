package dispatch

import (
	"container/list"
	"time"
)

// queueTable holds the queues that are in use on this node. Queues are reference counted. Guarded by Dispatcher.mu.
type queueTable struct {
	fair *fairQueue

	byName map[string]*queue
	// hot lists the queues that may have both a ready execution and a poll to take it.
	hot []*queue
}

// queue is a queue as the whole node sees it. It lives while something refers to it. Guarded by Dispatcher.mu.
type queue struct {
	name string
	ladder
	// refs counts polls, timers in wheels, shards' queues and other nodes' interests that refer to it.
	refs int
	// hungry are the waiting polls that may take more, first come first.
	hungry list.List
	// timerSizes are the sizes of the executions that fall due soon.
	timerSizes timerSizes
	// lastPoll is when a poll last came or left.
	lastPoll time.Time
	// congestedUntil: its workers wait for this node, not the other way round; see noteDelay.
	congestedUntil time.Time
	// heldAt is when its limits were last found to hold something back, by Config.Clock; zero: never.
	heldAt time.Time
	// spell is how this leader stands among the others while there are few permits.
	spell spell
	// offers are the shards' queues that have something to offer.
	offers []*shardQueue
	// heads counts ready keys in memory, due timers that are due and not yet fired: what a poll could get.
	heads, due int
	// promised is how many of the due are on their way into polls' hands.
	promised int
	// waiting counts the hungry polls that wait here: those that ask without a wait are left out.
	waiting int
	// interests are those of other nodes. warm: stands in outbox.warm.
	interests []*interest
	warm      bool
	// hot: stands in Dispatcher.hot.
	hot bool
	// dormant: nobody polls it, and what it has is left to the rows until somebody does.
	dormant bool
	// exhausted is the number of the plan that found nothing more to offer here.
	exhausted uint64
}

// refer returns the queue of that name, with one more reference. Locked.
func (qt *queueTable) refer(name string) *queue {
	q := qt.byName[name]
	if q == nil {
		q = &queue{name: name}
		q.init(qt.fair.sharesOf(name))
		qt.byName[name] = q
	}
	q.refs++
	return q
}

// unrefer takes n references back; q may be nil. Locked.
func (qt *queueTable) unrefer(q *queue, n int) {
	if q == nil || n == 0 {
		return
	}
	if q.refs -= n; q.refs == 0 {
		delete(qt.byName, q.name)
	}
}

// heat notes that q may have something for a poll. The planner drops what is not so. Locked.
func (qt *queueTable) heat(q *queue) {
	if !q.hot && len(q.offers) > 0 && q.hungry.Len() > 0 {
		q.hot = true
		qt.hot = append(qt.hot, q)
	}
}

// setMask notes which bands of a shard's queue have something; it is offered unless a limit holds all of it back. A priority that the
// limit holds back waits all the same, and is owed the turns that it misses. Locked.
func (ix *readyIndex) setMask(sq *shardQueue, mask uint16) {
	sq.queue.change(sq.has, mask)
	switch sq.has = mask; {
	case mask == 0:
		delete(sq.shard.limits.queues, sq)
	case ix.limiter.holdsQueue(sq):
		mask = 0
	}
	sq.mask = mask
	ix.offer(sq)
}

// offer puts a shard's queue among those that have something, or takes it away. Locked.
func (ix *readyIndex) offer(sq *shardQueue) {
	q := sq.queue
	has := sq.mask != 0
	switch {
	case has && sq.offeredAt < 0:
		sq.offeredAt = len(q.offers)
		q.offers = append(q.offers, sq)
		ix.queues.heat(q)
		ix.interest.news(q)
	case !has && sq.offeredAt >= 0:
		last := q.offers[len(q.offers)-1]
		q.offers[sq.offeredAt] = last
		last.offeredAt = sq.offeredAt
		q.offers[len(q.offers)-1] = nil
		q.offers = q.offers[:len(q.offers)-1]
		sq.offeredAt = -1
	}
}

// rouse has what a dormant queue has read again, and says whether it was dormant. Locked.
func (ix *readyIndex) rouse(q *queue) bool {
	if !q.dormant {
		return false
	}
	q.dormant = false
	for _, sh := range ix.shards.led {
		if sq := sh.queues[q.name]; sq != nil {
			for _, b := range sq.bands {
				if b != nil {
					ix.wantLoad(b)
				}
			}
		}
	}
	return true
}

// livedIn says whether workers of q seem to be about, here or at another node, though none may be waiting at this moment.
func (q *queue) livedIn(now time.Time) bool {
	return len(q.interests) > 0 || now.Sub(q.lastPoll) < pollMemory
}

// hasWorkers is livedIn, or that one waits here.
func (q *queue) hasWorkers(now time.Time) bool { return q.hungry.Len() > 0 || q.livedIn(now) }

// attend is called before a worker of q is noted, here or at another node: what was left to rest for want of one goes on. Locked.
func (d *Dispatcher) attend(q *queue, now time.Time) {
	d.ready.rouse(q)
	d.limiter.starved = d.limiter.starved || !q.heldAt.IsZero() && !q.hasWorkers(now)
}
