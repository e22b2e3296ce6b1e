package rpc

import (
	"context"
	"sync"
	"time"
)

// acquireSlot takes a slot of a semaphore. It fails with busy if timeout, which may be nil, fires first.
//
// A call first passes a semaphore of the same size that belongs to its identity. One identity can therefore use every slot, but its
// further calls wait behind those of other identities.
func acquireSlot(ctx context.Context, slots chan struct{}, timeout <-chan time.Time, busy error) (release func(), err error) {
	take := func(semaphore chan struct{}) error {
		select {
		case semaphore <- struct{}{}:
			return nil
		case <-timeout:
			return busy
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	c := callerOf(ctx)
	own, leave := c.guard.pools.slots.join(slotQueueKey{slots, c.poolIdentity()})
	if err = take(own); err == nil {
		if err = take(slots); err == nil {
			return func() { <-slots; <-own; leave() }, nil
		}
		<-own
	}
	leave()
	return nil, err
}

// slotQueues holds the semaphores of the identities that are using or awaiting a slot. The zero value is ready to use.
type slotQueues struct {
	mu     sync.Mutex
	queues map[slotQueueKey]*slotQueue
}

type slotQueueKey struct {
	shared   chan struct{}
	identity string
}

type slotQueue struct {
	own   chan struct{}
	calls int
}

// join returns an identity's semaphore, which is kept until every call has left.
func (s *slotQueues) join(key slotQueueKey) (own chan struct{}, leave func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.queues == nil {
		s.queues = map[slotQueueKey]*slotQueue{}
	}
	q := s.queues[key]
	if q == nil {
		q = &slotQueue{own: make(chan struct{}, cap(key.shared))}
		s.queues[key] = q
	}
	q.calls++
	return q.own, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if q.calls--; q.calls == 0 {
			delete(s.queues, key)
		}
	}
}
