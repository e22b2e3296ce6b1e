package route

import (
	"container/list"
	"context"
	"slices"
	"sync"
	"time"
)

// hints records which other leaders have work in each queue, and which polls are waiting for it. Its methods are safe for
// concurrent use and do not block.
type hints struct {
	now        func() time.Time
	interested func()

	mu     sync.Mutex
	queues map[string]*queueHints
}

// queueHints is the state of one queue.
type queueHints struct {
	// stores are believed to have work in the queue.
	stores []source
	// waiters holds the waiting polls (*waiter) in order of arrival.
	waiters list.List
	// lastWanted is when a blocking poll last began or stopped waiting, and lastPolled when all leaders were last polled.
	lastWanted, lastPolled time.Time
}

// source is a store that has work in a queue.
type source struct {
	store string
	// unvisited is set by a hint and cleared when a poll goes to the store.
	unvisited bool
}

func (q *queueHints) source(store string) *source {
	if i := slices.IndexFunc(q.stores, func(s source) bool { return s.store == store }); i >= 0 {
		return &q.stores[i]
	}
	return nil
}

// unvisited reports whether there is a hint that no poll has followed yet.
func (q *queueHints) unvisited() bool {
	return slices.ContainsFunc(q.stores, func(s source) bool { return s.unvisited })
}

// waiter is a waiting poll. It is guarded by hints.mu.
type waiter struct {
	queues   []string
	elements []*list.Element
	// hurry ends the wait at the local dispatcher, which still delivers leases that are in flight. It is nil while the poll
	// is not waiting there.
	hurry context.CancelFunc
	// woken means that the poll should check the hints.
	woken bool
}

func newHints(now func() time.Time, interested func()) *hints {
	return &hints{now: now, interested: interested, queues: map[string]*queueHints{}}
}

// mark records that store has work in queues, and wakes one waiting poll for each queue.
func (h *hints) mark(store string, queues []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range queues {
		q := h.queue(name)
		if q == nil {
			continue
		}
		if s := q.source(store); s != nil {
			s.unvisited = true
		} else {
			q.stores = append(q.stores, source{store, true})
		}
		q.wake()
	}
}

// queue returns the state of a queue, creating it if necessary, or nil if too many are tracked. h.mu must be held.
func (h *hints) queue(name string) *queueHints {
	q := h.queues[name]
	if q == nil {
		if len(h.queues) >= maxHintedQueues && !h.evict(h.now()) {
			return nil
		}
		q = &queueHints{}
		h.queues[name] = q
	}
	return q
}

// evict drops the queues that are of no interest and reports whether another one fits. h.mu must be held.
func (h *hints) evict(now time.Time) bool {
	for name, q := range h.queues {
		if !q.ofInterest(now) {
			delete(h.queues, name)
		}
	}
	return len(h.queues) < maxHintedQueues
}

// ofInterest reports whether a poll waits for the queue or recently did. hints.mu must be held.
func (q *queueHints) ofInterest(now time.Time) bool {
	return q.waiters.Len() > 0 || now.Sub(q.lastWanted) < interestLinger
}

// recheckDue reports whether any of the queues has gone for the given time without a poll of all leaders. If so, it assumes
// that the caller polls them now.
func (h *hints) recheckDue(queues []string, now time.Time, after time.Duration) (is bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range queues {
		if q := h.queue(name); q != nil && now.Sub(q.lastPolled) >= after {
			q.lastPolled, is = now, true
		}
	}
	return is
}

// wake wakes the first poll that is not awake yet. hints.mu must be held.
func (q *queueHints) wake() {
	for el := q.waiters.Front(); el != nil; el = el.Next() {
		if w := el.Value.(*waiter); !w.woken {
			w.wake()
			return
		}
	}
}

// wakeAll wakes every waiting poll.
func (h *hints) wakeAll() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, q := range h.queues {
		for el := q.waiters.Front(); el != nil; el = el.Next() {
			el.Value.(*waiter).wake()
		}
	}
}

func (w *waiter) wake() {
	w.woken = true
	if w.hurry != nil {
		w.hurry()
	}
}

// known returns the stores that are believed to have work in any of the queues.
func (h *hints) known(queues []string) (stores []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range queues {
		if q := h.queues[name]; q != nil {
			for _, s := range q.stores {
				if !slices.Contains(stores, s.store) {
					stores = append(stores, s.store)
				}
			}
		}
	}
	return stores
}

// assumeWork treats the stores as having work until a poll finds none there. It is needed because no hints arrive for
// non-blocking polls, or from a leader whose own polls are waiting.
func (h *hints) assumeWork(stores, queues []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range queues {
		if q := h.queue(name); q != nil {
			for _, store := range stores {
				if q.source(store) == nil {
					q.stores = append(q.stores, source{store: store})
				}
			}
		}
	}
}

// visit records that a poll is going to a store, so that no other poll is woken for the same work.
func (h *hints) visit(store string, queues []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range queues {
		if q := h.queues[name]; q != nil {
			if s := q.source(store); s != nil {
				s.unvisited = false
			}
		}
	}
}

// empty records that a store has no more work in the queues, unless a hint has arrived since the visit.
func (h *hints) empty(store string, queues []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, name := range queues {
		if q := h.queues[name]; q != nil {
			q.stores = slices.DeleteFunc(q.stores, func(s source) bool { return s.store == store && !s.unvisited })
		}
	}
}

// want records interest in the queues of a blocking poll, which may find work without waiting. It reports whether all of them
// were of interest already, so that the leaders have been sending hints.
func (h *hints) want(queues []string) (hinted bool) {
	now := h.now()
	h.mu.Lock()
	hinted, grown := true, false
	for _, name := range queues {
		q := h.queue(name)
		if q == nil {
			hinted = false
			continue
		}
		grown = grown || !q.ofInterest(now)
		q.lastWanted = now
	}
	h.mu.Unlock()
	if grown && h.interested != nil {
		h.interested()
	}
	return hinted && !grown
}

// isAwaited reports whether each of the queues has a waiting poll.
func (h *hints) isAwaited(queues []string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !slices.ContainsFunc(queues, func(name string) bool { return h.queues[name] == nil || h.queues[name].waiters.Len() == 0 })
}

// enter registers a waiting poll.
func (h *hints) enter(queues []string) *waiter {
	queues = slices.Compact(slices.Sorted(slices.Values(queues)))
	w := &waiter{queues: queues, elements: make([]*list.Element, len(queues))}
	now := h.now()
	h.mu.Lock()
	grown := false
	for i, name := range queues {
		if q := h.queue(name); q != nil {
			grown = grown || !q.ofInterest(now)
			w.elements[i] = q.waiters.PushBack(w)
		}
	}
	h.mu.Unlock()
	if grown && h.interested != nil {
		h.interested()
	}
	return w
}

// arm lets a hint end the wait that is about to begin. A hint that is already pending ends it at once.
func (h *hints) arm(w *waiter, hurry context.CancelFunc) {
	h.mu.Lock()
	defer h.mu.Unlock()
	w.hurry, w.woken = hurry, false
	for _, name := range w.queues {
		if q := h.queues[name]; q != nil && q.unvisited() {
			w.wake()
			return
		}
	}
}

// disarm undoes arm and reports whether the poll was woken.
func (h *hints) disarm(w *waiter) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	w.hurry = nil
	return w.woken
}

// leave unregisters a poll. A hint that it has not followed wakes the next poll.
func (h *hints) leave(w *waiter) {
	now := h.now()
	h.mu.Lock()
	defer h.mu.Unlock()
	for i, name := range w.queues {
		if w.elements[i] == nil {
			continue
		}
		q := h.queues[name]
		q.waiters.Remove(w.elements[i])
		q.lastWanted = now
		if q.unvisited() {
			q.wake()
		}
	}
}

// interest returns the queues of interest, sorted.
func (h *hints) interest(now time.Time) []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	var names []string
	for name, q := range h.queues {
		switch {
		case q.ofInterest(now):
			names = append(names, name)
		case len(q.stores) == 0 && now.Sub(q.lastPolled) >= busyRecheck:
			delete(h.queues, name)
		}
	}
	slices.Sort(names)
	return names
}
