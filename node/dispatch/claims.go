package dispatch

import (
	"container/heap"
	"container/list"
	"math"
	"slices"
	"time"
)

// claims gives ready executions to the hungry polls of hot queues, first come first served.
func (pl *plan) claims() {
	heads := pl.heads()
	for p := heads.next(pl.number); p != nil; p = heads.next(pl.number) {
		pl.fill(p)
		if p.lacks() == 0 {
			continue
		}
		if !slices.ContainsFunc(pl.d.shards.led, pl.mayOpen) {
			return
		}
		for _, q := range p.queues {
			q.exhausted = pl.number
		}
	}
}

// head is the first poll of a hot queue that has not been looked at in this plan.
type head struct {
	queue *queue
	seat  *list.Element
	seq   uint64
}

// heads is a heap of them: the poll that came first is at the top, once for each of its queues.
type heads []head

// heads are those of the queues that have something in a shard that takes part in this plan. Queues that are not hot any
// more are dropped.
func (pl *plan) heads() heads {
	d := pl.d
	var h heads
	kept := d.queues.hot[:0]
	for _, q := range d.queues.hot {
		if q.hot = len(q.offers) > 0 && q.hungry.Len() > 0; !q.hot {
			continue
		}
		kept = append(kept, q)
		if slices.ContainsFunc(q.offers, func(sq *shardQueue) bool { return pl.mayOpen(sq.shard) }) {
			seat := q.hungry.Front()
			h = append(h, head{q, seat, seat.Value.(*poll).seq})
		}
	}
	clear(d.queues.hot[len(kept):])
	d.queues.hot = kept
	heap.Init(&h)
	return h
}

// next takes the poll that came first from the heads of all its queues; nil if there is none. Queues that are exhausted in
// this plan are left out.
func (h *heads) next(plan uint64) (first *poll) {
	for len(*h) > 0 {
		top := &(*h)[0]
		p := top.seat.Value.(*poll)
		if first != nil && p != first {
			break
		}
		if top.queue.exhausted == plan {
			heap.Pop(h)
			continue
		}
		first = p
		if top.seat = top.seat.Next(); top.seat == nil {
			heap.Pop(h)
			continue
		}
		top.seq = top.seat.Value.(*poll).seq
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

// fill picks for one poll until it lacks nothing or there is nothing to pick.
func (pl *plan) fill(p *poll) {
	for p.lacks() > 0 {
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
		for n := min(p.lacks(), s.most, roundLimit-r.rows); n > 0 && s.goesOn(); n-- {
			t := pl.d.ready.takeFirst(s.sq.bands[s.rank])
			c.taken = append(c.taken, t)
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

// slice is what a poll takes from one shard's queue before the other shards are looked at: in turn among what all of them
// offer, but a little more of one shard than exact turns would, as each costs a command.
type slice struct {
	pl *plan
	sq *shardQueue
	// at is the queue's place among the poll's, next the least pass of the others, and most how many turns it may have until theirs.
	at, most int
	next     uint64
	// open are the bands with something to offer of the queue in all shards that take part in this plan; rank is whose turn it is.
	open  uint16
	rank  int
	taken int
}

// slicesPerPoll is into how many slices queues that take turns cut a poll at most, but for what they are to make up for.
const slicesPerPoll = 4

// sliceLeast is after how many turns it is looked at whether another shard's tenant would be sooner.
const sliceLeast = 16

// slice returns where the next turns are to be taken for a poll, nil if there is nothing for it.
func (pl *plan) slice(p *poll) *slice {
	for {
		s := pl.turnOf(p)
		if s == nil {
			return nil
		}
		first := p.queues[s.at]
		s.rank = first.next(s.open)
		var next *tenantStreams
		for _, sq := range first.offers {
			if sq.mask&(1<<s.rank) == 0 || !pl.mayOpen(sq.shard) {
				continue
			}
			if t := sq.bands[s.rank].offers.first(); next == nil || t.sooner(next) {
				s.sq, next = sq, t
			}
		}
		if s.sq = s.shardOfNextKey(0); !s.waits() {
			return s
		}
		first.exhausted = pl.number
	}
}

// turnOf begins the slice of the queue whose turn it is in the poll's mix. Large polls change between queues a few times only.
func (pl *plan) turnOf(p *poll) *slice {
	first, next, open := -1, uint64(nobody), uint16(0)
	for i, q := range p.queues {
		switch {
		case !p.mix.offers(i, len(q.offers) > 0), q.exhausted == pl.number:
		case first >= 0 && p.mix.sides[first].pass <= p.mix.sides[i].pass:
			next = min(next, p.mix.sides[i].pass)
		default:
			mask := pl.offered(q)
			if mask == 0 {
				continue
			}
			if first >= 0 {
				next = p.mix.sides[first].pass
			}
			first, open = i, mask
		}
	}
	if first < 0 {
		return nil
	}
	most := min(max(p.mix.turns(first, next), p.req.Max/slicesPerPoll), sliceLimit)
	return &slice{pl: pl, at: first, most: most, next: next, open: open}
}

// offered are the bands with something of a queue in the shards that take part in this plan.
func (pl *plan) offered(q *queue) (mask uint16) {
	for _, sq := range q.offers {
		if pl.mayOpen(sq.shard) {
			mask |= sq.mask
		}
	}
	return mask
}

// goesOn says whether the next turn is taken here too, and of which rank. The first one always is.
func (s *slice) goesOn() bool {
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
	case s.shardOfNextKey(sliceLaps) != s.sq:
		return false
	case s.taken%sliceLeast == 1:
		return !s.overtaken(0, olderMS) && !s.waits()
	default: // the shard was not chosen for the tenants of another priority, and one turn of a light tenant is many of a heavy one
		own := s.sq.bands[s.rank].offers.first().turns
		return (s.rank == last && own.step == own.parent.finest) || !s.overtaken(sliceLaps, neverByAge)
	}
}

const (
	// aheadLaps is how far a tenant may get ahead of one that has something only in shards that are busy: a few turns more or less
	// are not worth the wait.
	aheadLaps = 16
	// olderMS is by how much what another shard offers must be older to end a slice.
	olderMS = 50
	// farOlderMS is the same for a shard that is busy, and is waited for.
	farOlderMS = 200
	// neverByAge is a difference in age that nothing has: only laps count.
	neverByAge = math.MaxInt64
	// sliceLaps is how far a tenant or a key may get ahead within a slice.
	sliceLaps = sliceLeast / closeTurns
	// busyFor is for how long a shard's round is waited for: one that has lost its majority holds up nobody.
	busyFor = 100 * time.Millisecond
)

// shardOfNextKey is where the fairness key is whose turn it is, of the tenant that is next here: a key may have all its jobs in one shard.
// The one here may be ahead by so many laps.
func (s *slice) shardOfNextKey(laps uint64) *shardQueue {
	own := s.sq.bands[s.rank].offers.first()
	if len(own.turns.children) == 1 || own.unseen.some { // a window goes round its keys whatever their passes
		return s.sq
	}
	where, least := s.sq, max(own.offers.first().key.lap(), laps)-laps
	for _, sq := range s.sq.queue.offers {
		if !s.rival(sq) || !s.pl.mayOpen(sq.shard) {
			continue
		}
		if t := sq.bands[s.rank].tenants[own.name]; t != nil && t.at >= 0 && t.offers.first().key.lap() < least {
			where, least = sq, t.offers.first().key.lap()
		}
	}
	return where
}

// rival says whether sq is of another shard, and offers something of the priority whose turn it is.
func (s *slice) rival(sq *shardQueue) bool { return sq != s.sq && sq.mask&(1<<s.rank) != 0 }

// overtaken says whether the next tenant of another shard of this plan is behind the one here by so much.
func (s *slice) overtaken(laps uint64, ms int64) bool {
	own := s.sq.bands[s.rank].offers.first()
	return slices.ContainsFunc(s.sq.queue.offers, func(sq *shardQueue) bool {
		return s.rival(sq) && s.pl.mayOpen(sq.shard) && sq.bands[s.rank].offers.first().behind(own, laps, ms)
	})
}

// waits says whether a busy shard is waited for, whose next tenant is far behind, or level with something far older.
func (s *slice) waits() bool {
	own := s.sq.bands[s.rank].offers.first()
	return slices.ContainsFunc(s.sq.queue.offers, func(sq *shardQueue) bool {
		if !s.rival(sq) || sq.shard.round == nil || s.pl.mayOpen(sq.shard) {
			return false
		}
		rest := busyFor - s.pl.now.Sub(sq.shard.round.began)
		if rest <= 0 || !sq.bands[s.rank].offers.first().behind(own, aheadLaps, farOlderMS) {
			return false
		}
		s.pl.within(rest)
		return true
	})
}

// behind says whether other is ahead of t by more than so many laps of the heavier of them, or level while t has something more than
// ms older. Between two keys of a tenant age says nothing: they have their own turns.
func (t *tenantStreams) behind(other *tenantStreams, laps uint64, ms int64) bool {
	if a, b := t.turns.lap(), other.turns.lap(); a != b {
		return a+lapsOf(laps, t.turns, other.turns) < b
	}
	a, b := t.offers.first(), other.offers.first()
	return (t.turns != other.turns || a.key == b.key) && b.oldest().nominal-a.oldest().nominal > ms
}

// sooner says whether t's turn comes before other's.
func (t *tenantStreams) sooner(other *tenantStreams) bool {
	if a, b := t.turns.lap(), other.turns.lap(); a != b {
		return a < b
	}
	return t.offers.first().oldest().before(other.offers.first().oldest())
}
