package dispatch

import (
	"container/heap"
	"container/list"
	"math"
	"slices"
	"time"
)

// claims assigns ready executions to the waiting polls of hot queues, in order of arrival.
func (pl *plan) claims() {
	heads := pl.heads()
	for p := heads.next(pl.number); p != nil; p = heads.next(pl.number) {
		pl.fill(p)
		if p.remaining() == 0 {
			continue
		}
		if !slices.ContainsFunc(pl.d.shards.led, pl.canOpen) {
			return
		}
		for _, q := range p.queues {
			q.exhausted = pl.number
		}
	}
}

// head is a cursor into a hot queue's wait list. It points to the first poll that this plan has not visited.
type head struct {
	queue *queue
	elem  *list.Element
	seq   uint64
}

// heads is a heap that merges wait lists by arrival. A poll appears once for each of its queues.
type heads []head

// heads returns a cursor for each hot queue that offers work in a shard that is open to this plan. It also removes the
// queues that are no longer hot from the hot list.
func (pl *plan) heads() heads {
	d := pl.d
	var h heads
	kept := d.queues.hot[:0]
	for _, q := range d.queues.hot {
		if q.hot = len(q.offers) > 0 && q.waitList.Len() > 0; !q.hot {
			continue
		}
		kept = append(kept, q)
		if slices.ContainsFunc(q.offers, func(sq *shardQueue) bool { return pl.canOpen(sq.shard) }) {
			elem := q.waitList.Front()
			h = append(h, head{q, elem, elem.Value.(*poll).seq})
		}
	}
	clear(d.queues.hot[len(kept):])
	d.queues.hot = kept
	heap.Init(&h)
	return h
}

// next returns the earliest poll, or nil if there is none, and moves every cursor past it. It skips the queues that the
// given plan has exhausted.
func (h *heads) next(plan uint64) (first *poll) {
	for len(*h) > 0 {
		top := &(*h)[0]
		p := top.elem.Value.(*poll)
		if first != nil && p != first {
			break
		}
		if top.queue.exhausted == plan {
			heap.Pop(h)
			continue
		}
		first = p
		if top.elem = top.elem.Next(); top.elem == nil {
			heap.Pop(h)
			continue
		}
		top.seq = top.elem.Value.(*poll).seq
		heap.Fix(h, 0)
	}
	return first
}

func (h heads) Len() int           { return len(h) }
func (h heads) Less(i, j int) bool { return h[i].seq < h[j].seq }
func (h heads) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *heads) Push(x any)        { *h = append(*h, x.(head)) }
func (h *heads) Pop() any {
	last := len(*h) - 1
	x := (*h)[last]
	(*h)[last] = head{}
	*h = (*h)[:last]
	return x
}

// fill picks executions for one poll until the poll is full or nothing is left to pick.
func (pl *plan) fill(p *poll) {
	for p.remaining() > 0 {
		s := pl.slice(p)
		if s == nil {
			return
		}
		if p.capacity(s.sq.largest) == 0 {
			pl.d.polls.close(p)
			return
		}
		r := pl.open(s.sq.shard)
		c := r.claim(p)
		had, bytes := len(c.taken), 0
		for n := min(p.remaining(), s.most, roundLimit-r.rows); n > 0 && s.continues(); n-- {
			t := pl.d.ready.takeFirst(s.sq.levels[s.rank])
			if c.taken = append(c.taken, t); t.timer != nil {
				r.timers = append(r.timers, t.timer)
			}
			if bytes += t.leaseBytes; p.freeBytes()-bytes < s.sq.largest {
				break
			}
		}
		n := len(c.taken) - had
		r.rows += n
		c.bytes += bytes
		p.mix.charge(s.at, n, s.next)
		pl.d.polls.reserve(p, n, bytes)
	}
}

// slice is a run of consecutive picks from one shardQueue for one poll. Exact fair order would switch shards after
// almost every pick, and each shard costs a command, so a slice may run slightly ahead of that order.
type slice struct {
	pl *plan
	sq *shardQueue
	// at is the queue's index in poll.queues, and most is the maximum number of picks in the slice. next is the lowest
	// pass among the poll's other queues.
	at, most int
	next     uint64
	// open is the mask of the queue's levels that offer work in any shard open to this plan. rank is the level of the
	// next pick.
	open  uint16
	rank  int
	taken int
}

// slicesPerPoll is the most slices into which alternating between queues divides a poll, unless a queue is catching up.
const slicesPerPoll = 4

// sliceCheckEvery is the number of picks between checks of whether a tenant in another shard should go first.
const sliceCheckEvery = 16

// slice chooses the queue, level and shard of a poll's next picks. It returns nil if there is no work for the poll.
func (pl *plan) slice(p *poll) *slice {
	for {
		s := pl.nextQueue(p)
		if s == nil {
			return nil
		}
		first := p.queues[s.at]
		s.rank = first.next(s.open)
		var next *tenantFlows
		for _, sq := range first.offers {
			if sq.mask&(1<<s.rank) == 0 || !pl.canOpen(sq.shard) {
				continue
			}
			if t := sq.levels[s.rank].offers.first(); next == nil || t.sooner(next) {
				s.sq, next = sq, t
			}
		}
		s.sq = s.shardWithEntry()
		if s.sq = s.shardOfNextKey(0); !s.waitsForBusyShard() {
			return s
		}
		first.exhausted = pl.number
	}
}

// nextQueue starts a slice for the queue that is next in the poll's mix, or returns nil if no queue offers work. A
// large poll switches queues only a few times.
func (pl *plan) nextQueue(p *poll) *slice {
	first, next, open := -1, uint64(noPass), uint16(0)
	for i, q := range p.queues {
		switch {
		case !p.mix.offers(i, len(q.offers) > 0), q.exhausted == pl.number:
		case first >= 0 && p.mix.members[first].pass <= p.mix.members[i].pass:
			next = min(next, p.mix.members[i].pass)
		default:
			mask := pl.offered(q)
			if mask == 0 {
				continue
			}
			if first >= 0 {
				next = p.mix.members[first].pass
			}
			first, open = i, mask
		}
	}
	if first < 0 {
		return nil
	}
	most := min(max(p.mix.picksUntil(first, next), p.req.Max/slicesPerPoll), sliceLimit)
	return &slice{pl: pl, at: first, most: most, next: next, open: open}
}

// offered returns the mask of q's levels that offer work in the shards open to this plan.
func (pl *plan) offered(q *queue) (mask uint16) {
	for _, sq := range q.offers {
		if pl.canOpen(sq.shard) {
			mask |= sq.mask
		}
	}
	return mask
}

// continues reports whether the next pick also belongs to this slice, and sets s.rank for it. The first pick always
// does.
func (s *slice) continues() bool {
	if s.taken++; s.taken == 1 {
		return true
	}
	if s.sq.mask == 0 {
		return false
	}
	last := s.rank
	if s.rank = s.sq.queue.next(s.open | s.sq.mask); s.sq.mask&(1<<s.rank) == 0 {
		return false
	}
	switch {
	case s.shardOfNextKey(sliceEpochs) != s.sq:
		return false
	case s.taken%sliceCheckEvery == 1:
		return !s.overtaken(0, olderMS) && !s.waitsForBusyShard()
	default:
		// Recheck if the level has changed, because the shard was chosen for the tenants of another level. Also recheck
		// for a tenant with a low weight, because one of its picks equals many of a heavier tenant's.
		own := s.sq.levels[s.rank].offers.first().acct
		return (s.rank == last && own.step == own.parent.finest) || !s.overtaken(sliceEpochs, neverByAge)
	}
}

const (
	// aheadEpochs is how far a tenant may get ahead of one whose work is all in busy shards. A smaller lead is not
	// worth waiting for.
	aheadEpochs = 16
	// olderMS is how much older another shard's next execution must be to end a slice.
	olderMS = 50
	// farOlderMS is how much older a busy shard's next execution must be for the planner to wait for that shard.
	farOlderMS = 200
	// neverByAge is an age difference that is never exceeded, so that only epochs are compared.
	neverByAge = math.MaxInt64
	// sliceEpochs is how far a tenant or a key may get ahead within a slice.
	sliceEpochs = sliceCheckEvery / picksPerEpoch
	// busyFor is the longest that the planner waits for a shard's round, so that a shard without a quorum does not
	// block the others.
	busyFor = 100 * time.Millisecond
)

// shardOfNextKey returns the shardQueue that holds the next fairness key of the slice's next tenant. This matters
// because a key may have all of its jobs in one shard. The slice's own shard is preferred unless its key is ahead by
// more than the given number of epochs.
func (s *slice) shardOfNextKey(epochs uint64) *shardQueue {
	own := s.sq.levels[s.rank].offers.first()
	if len(own.acct.children) == 1 || own.unloaded.some { // a window rotates through keys regardless of their passes
		return s.sq
	}
	where, least := s.sq, max(own.offers.first().key.epoch(), epochs)-epochs
	for _, sq := range s.sq.queue.offers {
		if !s.rival(sq) || !s.pl.canOpen(sq.shard) {
			continue
		}
		if t := sq.levels[s.rank].tenants[own.name]; t != nil && t.at >= 0 && t.offers.first().key.epoch() < least {
			where, least = sq, t.offers.first().key.epoch()
		}
	}
	return where
}

// shardWithEntry returns a shard that is about to get a log entry anyway, such as that of the worker's completions, if its work is nearly
// as urgent as that of the slice's shard. Otherwise it returns the latter.
func (s *slice) shardWithEntry() *shardQueue {
	if s.pl.hasEntry(s.sq.shard) {
		return s.sq
	}
	own := s.sq.levels[s.rank].offers.first()
	for _, sq := range s.sq.queue.offers {
		if s.rival(sq) && s.pl.canOpen(sq.shard) && s.pl.hasEntry(sq.shard) && !own.behind(sq.levels[s.rank].offers.first(), 0, olderMS) {
			return sq
		}
	}
	return s.sq
}

// rival reports whether sq is in another shard and offers work at the slice's level.
func (s *slice) rival(sq *shardQueue) bool { return sq != s.sq && sq.mask&(1<<s.rank) != 0 }

// overtaken reports whether another open shard has a next tenant that is behind this shard's by the given margins. See
// tenantFlows.behind.
func (s *slice) overtaken(epochs uint64, ms int64) bool {
	own := s.sq.levels[s.rank].offers.first()
	return slices.ContainsFunc(s.sq.queue.offers, func(sq *shardQueue) bool {
		return s.rival(sq) && s.pl.canOpen(sq.shard) && sq.levels[s.rank].offers.first().behind(own, epochs, ms)
	})
}

// waitsForBusyShard reports whether to stop picking until a busy shard finishes its round. That is the case if its next
// tenant is far behind this shard's, or is even with it and has much older work.
func (s *slice) waitsForBusyShard() bool {
	own := s.sq.levels[s.rank].offers.first()
	return slices.ContainsFunc(s.sq.queue.offers, func(sq *shardQueue) bool {
		if !s.rival(sq) || sq.shard.round == nil || s.pl.canOpen(sq.shard) {
			return false
		}
		rest := busyFor - s.pl.now.Sub(sq.shard.round.began)
		if rest <= 0 || !sq.levels[s.rank].offers.first().behind(own, aheadEpochs, farOlderMS) {
			return false
		}
		s.pl.wakeAfter(rest)
		return true
	})
}

// behind reports whether t trails other by more than the given number of epochs of the heavier tenant, or is in the
// same epoch with a next execution that is more than ms older. Age is not compared between different keys of one
// tenant, because their own accounts order them.
func (t *tenantFlows) behind(other *tenantFlows, epochs uint64, ms int64) bool {
	if a, b := t.acct.epoch(), other.acct.epoch(); a != b {
		return a+epochsOf(epochs, t.acct, other.acct) < b
	}
	a, b := t.offers.first(), other.offers.first()
	return (t.acct != other.acct || a.key == b.key) && b.oldest().nominal-a.oldest().nominal > ms
}

// sooner reports whether t is scheduled before other.
func (t *tenantFlows) sooner(other *tenantFlows) bool {
	if a, b := t.acct.epoch(), other.acct.epoch(); a != b {
		return a < b
	}
	return t.offers.first().oldest().before(other.offers.first().oldest())
}
