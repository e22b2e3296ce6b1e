package call

import "sync"

// slotQueues holds the semaphores of the identities that are using or awaiting a slot. The zero value is ready to use.
type slotQueues struct {
	mu     sync.Mutex
	queues map[SlotQueueKey]*slotQueue
}

type SlotQueueKey struct {
	Shared   chan struct{}
	Identity string
}

type slotQueue struct {
	own   chan struct{}
	calls int
}

// Join returns an identity's semaphore, which is kept until every call has left.
func (s *slotQueues) Join(key SlotQueueKey) (own chan struct{}, leave func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.queues == nil {
		s.queues = map[SlotQueueKey]*slotQueue{}
	}
	q := s.queues[key]
	if q == nil {
		q = &slotQueue{own: make(chan struct{}, cap(key.Shared))}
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
