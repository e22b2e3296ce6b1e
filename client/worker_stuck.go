package client

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// ErrWorkerStuck is returned by [Worker.Run] when [WorkerConfig.MaxStuck] handlers have
// ignored the end of their contexts. They are still running, so the program should exit.
var ErrWorkerStuck = errors.New("handlers cannot be stopped")

// The defaults of WorkerConfig.StuckAfter. Only a timeout says how long the work should
// take, so a handler that was interrupted for another reason gets longer.
const (
	stuckAfterTimeout      = 10 * time.Second
	stuckAfterInterruption = 5 * time.Minute
)

var errAbandoned = errors.New("the handler cannot be stopped")

// stuckHandlers counts the handlers that keep running after an interruption. It is safe
// for concurrent use.
type stuckHandlers struct {
	after time.Duration
	limit int
	// stopWorker is called when count reaches limit.
	stopWorker context.CancelCauseFunc
	// abandon is closed when the worker no longer waits for stuck handlers.
	abandon chan struct{}
	count   atomic.Int64
}

// watch follows a handler whose context has ended, until it returns or is abandoned.
func (s *stuckHandlers) watch(ctx context.Context, e *Execution, returned <-chan struct{}) (isAbandoned bool) {
	after := s.delayFor(ctx, e)
	select {
	case <-returned:
		return false
	case <-time.After(after):
	}
	count := int(s.count.Add(1))
	defer s.count.Add(-1)
	Logger(ctx).Warn("the handler cannot be stopped, and keeps its slot: it must return when its context ends",
		"job", e.jobID, "handler", e.handlerName, "cause", context.Cause(ctx), "waited", after, "stuck", count)
	if s.limit > 0 && count >= s.limit {
		s.stopWorker(fmt.Errorf("%w: %d are stuck, so the program must be restarted", ErrWorkerStuck, count))
	}
	select {
	case <-returned:
		return false
	case <-s.abandon:
		return true
	}
}

func (s *stuckHandlers) delayFor(ctx context.Context, e *Execution) time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	switch {
	case s.after > 0:
		return s.after
	case timedOut(ctx, e) && !e.enforcesTimeout:
		return stuckAfterTimeout
	default:
		return stuckAfterInterruption
	}
}
