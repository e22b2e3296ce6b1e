package client

import (
	"context"
	"math"
	"sync"
	"time"
)

// slots limits how many executions a worker claims. Executions that are running or
// prefetched (handling) are limited to concurrency plus prefetch. Those plus the ones
// whose completion is unacknowledged (holding) may exceed that by one claim batch.
// Only one goroutine may call wait and take.
type slots struct {
	concurrency, maxPrefetch, claimBatch int
	// changed is signalled when at least wanted slots are free.
	changed chan struct{}

	mu                        sync.Mutex
	handling, holding, wanted int
	pace                      claimPace
	// prefetch follows from pace. isPrefetching means that the last claim got more than it had slots for.
	prefetch      int
	isPrefetching bool
	// ended handlers have returned since the last claim was taken, at takenAt.
	ended   int
	takenAt time.Time
}

// claimSize is what a claim requests: total executions, of which prefetch have no free slot.
type claimSize struct{ total, prefetch int }

// atMost reduces the size to n, at the expense of the prefetched part first.
func (c claimSize) atMost(n int) claimSize {
	excess := max(0, c.total-n)
	return claimSize{c.total - excess, max(0, c.prefetch-excess)}
}

func newSlots(concurrency, maxPrefetch, claimBatch int) *slots {
	return &slots{
		concurrency: concurrency, maxPrefetch: max(0, maxPrefetch), claimBatch: claimBatch, changed: make(chan struct{}, 1),
		takenAt: time.Now(),
	}
}

// free returns the number of free slots, minus that of the executions that wait for one. The caller must hold s.mu.
func (s *slots) free() int {
	return min(s.concurrency-s.handling, s.concurrency+min(s.concurrency+s.prefetch, s.claimBatch)-s.holding)
}

// want returns free, and arranges for changed to be signalled when that is at least n.
func (s *slots) want(n int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wanted = n
	return s.free()
}

// take fills slots with the n leases of a claim, and returns how long they may wait. isBusy means that the claim has found a backlog at
// its first try, which took roundTrip.
func (s *slots) take(size claimSize, n int, isBusy bool, roundTrip time.Duration) (maxWait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if isBusy {
		s.pace.observe(s.ended, now.Sub(s.takenAt), roundTrip)
	} else {
		s.pace = claimPace{}
	}
	s.ended, s.takenAt = 0, now
	s.handling += n
	s.holding += n
	s.prefetch, s.isPrefetching = min(s.maxPrefetch, s.pace.prefetch()), n > size.total-size.prefetch
	return s.pace.maxWait()
}

// stopPrefetching forgets the pace, after executions have waited for too long.
func (s *slots) stopPrefetching() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pace, s.prefetch, s.isPrefetching = claimPace{}, 0, false
}

// handled records that a handler has returned, skipped that an execution was given back before it started, and settled that the
// completion of either is done.
func (s *slots) handled() { s.give(1, 0, 1) }
func (s *slots) skipped() { s.give(1, 0, 0) }
func (s *slots) settled() { s.give(0, 1, 0) }

func (s *slots) give(handling, holding, ended int) {
	s.mu.Lock()
	s.handling -= handling
	s.holding -= holding
	s.ended += ended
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

// wait blocks until a claim is worth sending, and returns its size. It returns early when ctx ends.
//
// A worker that is prefetching claims when half of those executions have started. Any other waits for a free slot, and from then up to
// slotsLinger for a quarter of them, and up to batchLinger for all.
func (s *slots) wait(ctx context.Context, batchLinger time.Duration) claimSize {
	for {
		s.mu.Lock()
		prefetch, isPrefetching := s.prefetch, s.isPrefetching
		s.mu.Unlock()
		if isPrefetching && prefetch > 0 {
			s.await(ctx, -prefetch/2, nil)
		} else {
			s.await(ctx, 1, nil)
			began, batch := time.Now(), min(s.concurrency, s.claimBatch)
			s.linger(ctx, batch/4, slotsLinger)
			s.linger(ctx, batch, batchLinger-time.Since(began))
		}
		if size := s.size(); size.total > 0 || ctx.Err() != nil {
			return size
		}
	}
}

func (s *slots) size() claimSize {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wanted = math.MaxInt
	total := s.free() + s.prefetch
	return claimSize{total, min(total, s.prefetch)}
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
