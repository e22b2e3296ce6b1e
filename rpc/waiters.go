package rpc

import (
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/shard"
)

const (
	// maxResultWaiters bounds the calls that wait for a result on one node.
	maxResultWaiters = 10_000
	// watchInterval is how often the event log of a shard with waiters is read. It is real time, even on a virtual clock.
	watchInterval = 50 * time.Millisecond
	// Most of those reads are stale, because they need no other node. One in every quorumCheckInterval is not, so that a
	// replica that is cut off from its leader is noticed, and so that the leader keeps announcing commits to a follower at
	// once. watchReadTimeout limits each read.
	quorumCheckInterval = 200 * time.Millisecond
	watchReadTimeout    = 2 * time.Second
	// maxWatchOutage is how long a shard may be unreadable before its waiters fail and can try another node. It covers an
	// election.
	maxWatchOutage = 5 * time.Second
	// maxWatchBytes bounds the event records of one read. If more have been written, every waiter reads its state again.
	maxWatchBytes = 16 << 20

	noOffset = math.MaxUint64
)

var errTooManyWaiters = &shard.Overloaded{
	Reason: fmt.Sprintf("%d calls are already waiting for results on this node", maxResultWaiters), RetryAfter: time.Second,
}

// waiters notifies the calls that wait for a result when their job or execution may have changed. It is safe for concurrent use.
//
// It starts no goroutines. All waiters of a shard receive from one ticker, and the one that gets a tick reads the shard's event
// log for all of them. A shard without waiters is not read.
type waiters struct {
	viewer shard.Viewer

	mu      sync.Mutex
	count   int
	watches map[uint32]*shardWatch
}

// shardWatch is the position in a shard's event log that its waiters share.
type shardWatch struct {
	viewer shard.Viewer
	shard  uint32
	ticker *time.Ticker

	// reading is held during a read of the log, and guards the two times. It is taken before mu.
	reading sync.Mutex
	// checkedAt is the time of the last read that was not stale. failingSince is zero unless the last read failed.
	checkedAt, failingSince time.Time

	mu sync.Mutex
	// from is the offset at which the next read starts, or noOffset.
	from  uint64
	byJob map[jobRef]map[*waiter]struct{}
}

// waiter is one waiting call.
type waiter struct {
	watch *shardWatch
	job   jobRef
	// execution is the only execution of the job whose end matters, or nil if any does.
	execution *fsm.Identity
	// woken receives nil when the state must be read again, or the reason why the shard cannot be watched.
	woken chan error
}

// add registers a waiter. The caller must then read the state, pass the offset of that read to watchFrom, call read whenever it
// receives from the watch's ticker, and finally call remove.
func (ws *waiters) add(shard uint32, job jobRef, execution *fsm.Identity) (*waiter, error) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.count >= maxResultWaiters {
		return nil, errTooManyWaiters
	}
	ws.count++
	watch := ws.watches[shard]
	if watch == nil {
		watch = &shardWatch{
			viewer: ws.viewer, shard: shard, ticker: time.NewTicker(watchInterval), checkedAt: time.Now(), from: noOffset,
			byJob: map[jobRef]map[*waiter]struct{}{},
		}
		ws.watches[shard] = watch
	}
	w := &waiter{watch: watch, job: job, execution: execution, woken: make(chan error, 1)}
	watch.mu.Lock()
	defer watch.mu.Unlock()
	if watch.byJob[job] == nil {
		watch.byJob[job] = map[*waiter]struct{}{}
	}
	watch.byJob[job][w] = struct{}{}
	return w, nil
}

func (ws *waiters) remove(w *waiter) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.count--
	watch := w.watch
	watch.mu.Lock()
	defer watch.mu.Unlock()
	if delete(watch.byJob[w.job], w); len(watch.byJob[w.job]) == 0 {
		delete(watch.byJob, w.job)
	}
	if len(watch.byJob) == 0 {
		watch.ticker.Stop()
		delete(ws.watches, watch.shard)
	}
}

func (w *waiter) wake(err error) {
	select {
	case w.woken <- err:
	default:
	}
}

// watchFrom makes sure that the events from offset on are read, even if the watch has passed it. Waking a waiter twice is
// harmless.
func (s *shardWatch) watchFrom(offset uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.from = min(s.from, offset)
}

// takeOffset returns the offset to read from. The caller must return it, or a later one, through watchFrom.
func (s *shardWatch) takeOffset() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	from := s.from
	s.from = noOffset
	return from
}

// read reads the new events and wakes the waiters that they concern. It does nothing while another call is reading. If ctx ends,
// the next call reads the same events.
func (s *shardWatch) read(ctx context.Context) {
	if !s.reading.TryLock() {
		return
	}
	defer s.reading.Unlock()
	from := s.takeOffset()
	if from == noOffset {
		return
	}
	defer func() { s.watchFrom(from) }()
	began := time.Now()
	stale := s.failingSince.IsZero() && began.Sub(s.checkedAt) < quorumCheckInterval
	readCtx, cancel := context.WithTimeout(ctx, watchReadTimeout)
	defer cancel()
	var next uint64
	var missed bool
	err := s.viewer.View(readCtx, s.shard, stale, func(r fsm.Reader) error {
		next, missed = fsm.Changes(r, from, maxWatchBytes, s.wakeJob)
		return nil
	})
	if err != nil {
		if ctx.Err() == nil {
			s.noteFailure(began, err)
		}
		return
	}
	from, s.failingSince = next, time.Time{}
	if !stale {
		s.checkedAt = began
	}
	if missed {
		s.wakeAll(nil)
	}
}

// noteFailure fails the waiters once the shard has been unreadable for maxWatchOutage. reading must be held.
func (s *shardWatch) noteFailure(began time.Time, err error) {
	if s.failingSince.IsZero() {
		s.failingSince = began
	}
	if time.Since(s.failingSince) >= maxWatchOutage {
		s.failingSince = time.Now()
		s.wakeAll(&shard.Unavailable{Reason: fmt.Sprintf("cannot read shard %d: %v", s.shard, err), RetryAfter: time.Second})
	}
}

func (s *shardWatch) wakeJob(id fsm.Identity, ended bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for w := range s.byJob[jobRef{tenant: id.Tenant, id: id.JobID}] {
		if !ended || w.execution == nil || *w.execution == id {
			w.wake(nil)
		}
	}
}

func (s *shardWatch) wakeAll(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, ofJob := range s.byJob {
		for w := range ofJob {
			w.wake(err)
		}
	}
}
