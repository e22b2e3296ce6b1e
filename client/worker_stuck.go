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

// watch follows a handler whose context has ended, until it returns or is abandoned. It
// calls giveUp when the handler is both stuck and past its attempt timeout.
func (s *stuckHandlers) watch(ctx context.Context, e *Execution, returned <-chan struct{}, giveUp func()) (isAbandoned bool) {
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
	var timeout <-chan time.Time
	if !e.attemptDeadline.IsZero() && !errors.Is(context.Cause(ctx), ErrLeaseLost) {
		timeout = time.After(time.Until(e.attemptDeadline))
	}
	for {
		select {
		case <-timeout:
			giveUp()
		case <-returned:
			return false
		case <-s.abandon:
			return true
		}
	}
}

// delayFor returns the time until a handler whose context has just ended is stuck. Its timeout may come sooner than the limit for
// another interruption.
func (s *stuckHandlers) delayFor(ctx context.Context, e *Execution) time.Duration {
	switch {
	case s.after > 0:
		return s.after
	case timedOut(ctx, e):
		return stuckAfterTimeout
	case e.attemptDeadline.IsZero():
		return stuckAfterInterruption
	default:
		return min(stuckAfterInterruption, time.Until(e.attemptDeadline)+stuckAfterTimeout)
	}
}
