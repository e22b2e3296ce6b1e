package polls

import (
	"container/heap"
	"container/list"
	"slices"

	"github.com/carillon-scheduler/carillon/node/dispatch/fair"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/ready"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
)

const (
	// sliceLimit is the most executions that a poll picks from one shard before the other shards are considered.
	sliceLimit = 250
	// slicesPerPoll is the most slices into which alternating between queues divides a poll, unless a queue is catching up.
	slicesPerPoll = 8
)

// Rounds collects the picks of a plan, and keeps ready.Shard.Access up to date.
type Rounds interface {
	// Take is ready.Picker.Take for the poll's claim in the round of the slice's shard.
	Take(p *Poll, s ready.Slice, most, freeBytes int) (n, size int)
	// HasOpenShard reports whether any shard can take more picks.
	HasOpenShard() bool
}

func (q *queue) canMatch() bool { return q.work.IsOffered() && q.waitList.Len() > 0 }

// markHot adds q to the hot list if it has both work and a waiting poll. The planner removes it when that is no longer
// true.
func (t *Table) markHot(q *queue) {
	if !q.hot && q.canMatch() {
		q.hot = true
		t.hot = append(t.hot, q)
	}
}

// CanMatch reports whether a queue has both work and a waiting poll.
func (t *Table) CanMatch() bool { return slices.ContainsFunc(t.hot, (*queue).canMatch) }

// NeedsPlan reports whether there may be work for a poll, here or on another node.
func (t *Table) NeedsPlan() bool { return len(t.hot)+len(t.outbox.hintPending) > 0 }

// Match assigns ready executions to the waiting polls of hot queues, in order of arrival. All free slots are filled before any
// poll prefetches.
func (t *Table) Match(rounds Rounds, a *timing.Alarm) {
	t.matches++
	heads := t.heads()
	var prefetching []*Poll
	for p := heads.next(t.matches); p != nil; p = heads.next(t.matches) {
		t.fill(p, rounds, a)
		if p.remaining() == 0 {
			if p.Request.Prefetch > 0 {
				prefetching = append(prefetching, p)
			}
			continue
		}
		if !rounds.HasOpenShard() {
			return
		}
		for _, q := range p.queues {
			q.exhausted = t.matches
		}
	}
	for _, p := range prefetching {
		t.prefetch(p, rounds, a)
	}
}

// fill picks executions for one poll until the poll is full or nothing is left to pick. A large poll switches queues only a few times.
func (t *Table) fill(p *Poll, rounds Rounds, a *timing.Alarm) {
	for p.remaining() > 0 {
		at, open, next := t.nextQueue(p)
		if at < 0 {
			return
		}
		switch s, ok := p.queues[at].work.Slice(open, p.Request.Max, a); {
		case !ok:
			p.queues[at].exhausted = t.matches
		case !p.fits(s.Largest()):
			t.Close(p, a.Now)
		default:
			most := min(max(p.mix.PicksUntil(at, next), p.Request.Max/slicesPerPoll), sliceLimit, p.remaining())
			n, size := rounds.Take(p, s, most, p.freeBytes())
			p.mix.Charge(at, n, next)
			t.Reserve(p, n, size, a.Now)
		}
	}
}

// nextQueue returns the index of the queue that is next in the poll's mix, or -1 if none offers work. It also returns that queue's
// OpenRanks, and the lowest pass among the others.
func (t *Table) nextQueue(p *Poll) (first int, open uint16, next uint64) {
	first, next = -1, fair.NoPass
	for i, q := range p.queues {
		switch {
		case !p.mix.Offers(i, q.work.IsOffered()), q.exhausted == t.matches:
		case first >= 0 && p.mix.Pass(first) <= p.mix.Pass(i):
			next = min(next, p.mix.Pass(i))
		default:
			mask := q.work.OpenRanks()
			if mask == 0 {
				continue
			}
			if first >= 0 {
				next = p.mix.Pass(first)
			}
			first, open = i, mask
		}
	}
	return first, open, next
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
func (t *Table) heads() heads {
	var h heads
	kept := t.hot[:0]
	for _, q := range t.hot {
		if q.hot = q.canMatch(); !q.hot {
			continue
		}
		kept = append(kept, q)
		if q.work.OpenRanks() != 0 {
			elem := q.waitList.Front()
			h = append(h, head{q, elem, elem.Value.(*Poll).seq})
		}
	}
	clear(t.hot[len(kept):])
	t.hot = kept
	heap.Init(&h)
	return h
}

// next returns the earliest poll, or nil if there is none, and moves every cursor past it. It skips the queues that the
// given plan has exhausted.
func (h *heads) next(plan uint64) (first *Poll) {
	for len(*h) > 0 {
		top := &(*h)[0]
		p := top.elem.Value.(*Poll)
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
		top.seq = top.elem.Value.(*Poll).seq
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
