package client

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// slots limits how many executions a worker claims. Executions that are running or
// prefetched (handling) are limited to concurrency plus prefetch. Those plus the ones
// whose completion is unacknowledged (holding) may exceed that by one claim batch.
// Only one goroutine may call wait.
//
// A crash costs the prefetched executions an attempt, so nothing is prefetched before
// the worker has seen what its queues hold, or while they hold last attempts.
type slots struct {
	mu       sync.Mutex
	handling int
	holding  int
	// changed is signalled when at least wanted slots are free.
	wanted  int
	changed chan struct{}

	concurrency, prefetch, claimBatch int

	// The remaining fields change only on the goroutine that calls wait.
	// toSee is how many more executions with attempts to spare must arrive before any are prefetched.
	toSee                int
	handlers, executions int
	// A claim is worth sending when enough slots are free, and an exchange when a batch is.
	enough, batch int
}

func newSlots(concurrency, prefetch, claimBatch int) *slots {
	s := &slots{concurrency: concurrency, prefetch: prefetch, claimBatch: claimBatch, toSee: 1, changed: make(chan struct{}, 1)}
	s.resize()
	return s
}

// resize sets the limits. The caller must hold s.mu, unless s is new.
func (s *slots) resize() {
	prefetch := s.prefetch
	if s.toSee > 0 {
		prefetch = 0
	}
	s.handlers = s.concurrency + prefetch
	s.executions, s.batch = s.handlers+s.claimBatch, min(s.handlers, s.claimBatch)
	s.enough = max(1, s.batch/4)
	if prefetch > 0 {
		s.batch = min(s.batch, max(s.enough, prefetch/2)) // refill before the handlers run out of work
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

// take fills slots with the leases of a claim.
func (s *slots) take(leases []*carillonv1.Lease) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.handling += len(leases)
	s.holding += len(leases)
	s.toSee = max(0, s.toSee-len(leases))
	if slices.ContainsFunc(leases, (*carillonv1.Lease).GetLastChance) {
		s.toSee = s.prefetch
	}
	s.resize()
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

// wait blocks until a slot is free and returns the number of free slots. From then it
// waits up to slotsLinger for enough of them, and up to batchLinger for a whole batch.
// It returns early when ctx ends.
func (s *slots) wait(ctx context.Context, batchLinger time.Duration) int {
	s.await(ctx, 1, nil)
	began := time.Now()
	s.linger(ctx, s.enough, slotsLinger)
	s.linger(ctx, s.batch, batchLinger-time.Since(began))
	return s.want(math.MaxInt)
}

func (s *slots) linger(ctx context.Context, n int, limit time.Duration) {
	if limit > 0 && s.want(n) < n {
		timer := time.NewTimer(limit)
		defer timer.Stop()
		s.await(ctx, n, timer.C)
	}
}

// await blocks until n slots are free, timeout fires or ctx ends.
func (s *slots) await(ctx context.Context, n int, timeout <-chan time.Time) {
	for s.want(n) < n {
		select {
		case <-s.changed:
		case <-timeout:
			return
		case <-ctx.Done():
			return
		}
	}
}
