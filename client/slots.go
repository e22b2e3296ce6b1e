package client

import (
	"context"
	"sync"
	"time"
)

// slots limits how many executions a worker claims. Executions that are running or
// prefetched (handling) are limited to concurrency plus prefetch. Those plus the ones
// whose completion is unacknowledged (holding) may exceed that by one claim batch.
// Only one goroutine may call wait.
type slots struct {
	mu       sync.Mutex
	handling int
	holding  int
	// changed is signalled when at least wanted slots are free.
	wanted  int
	changed chan struct{}

	handlers, executions, enough int
}

func newSlots(handlers, claimBatch int) *slots {
	return &slots{
		handlers: handlers, executions: handlers + claimBatch, enough: max(1, min(handlers, claimBatch)/4),
		changed: make(chan struct{}, 1),
	}
}

// free returns the number of free slots. The caller must hold s.mu.
func (s *slots) free() int { return min(s.handlers-s.handling, s.executions-s.holding) }

// want returns the number of free slots, and arranges for changed to be signalled when
// n are free.
func (s *slots) want(n int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wanted = n
	return s.free()
}

func (s *slots) take(n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.handling += n
	s.holding += n
}

// handled records that a handler has returned, and settled that its completion is
// done.
func (s *slots) handled() { s.give(1, 0) }
func (s *slots) settled() { s.give(0, 1) }

func (s *slots) give(handling, holding int) {
	s.mu.Lock()
	s.handling -= handling
	s.holding -= holding
	wake := s.free() >= s.wanted
	s.mu.Unlock()
	if !wake {
		return
	}
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// wait blocks until a slot is free and returns the number of free slots. If only a few
// are free, it waits up to slotsLinger for more. It returns early when ctx ends.
func (s *slots) wait(ctx context.Context) int {
	for ctx.Err() == nil && s.want(1) < 1 {
		select {
		case <-s.changed:
		case <-ctx.Done():
		}
	}
	linger := time.NewTimer(slotsLinger)
	defer linger.Stop()
	for ctx.Err() == nil && s.want(s.enough) < s.enough {
		select {
		case <-s.changed:
		case <-linger.C:
			return s.want(s.enough)
		case <-ctx.Done():
		}
	}
	return s.want(s.enough)
}
