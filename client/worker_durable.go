package client

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"runtime"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/client/internal/journal"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var _ journal.Scope = handlerScope{}

// Attempt creates the state of the durable calls on first use, so that other handlers do not pay for it.
func (s handlerScope) Attempt() *journal.Attempt {
	e := s.execution
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.journal == nil {
		e.journal = journal.NewAttempt(s, journal.Lease{
			KeyScope: e.keyScope, ReceivedOrder: e.receivedOrder, Start: e.receivedAt, Deadline: e.attemptDeadline,
		})
		if e.hasReturned {
			e.journal.Close()
		}
	}
	return e.journal
}

// durableCalls returns nil if the handler has made none.
func (e *Execution) durableCalls() *journal.Attempt {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.journal
}

func (s handlerScope) Interrupted() error { return context.Cause(s.execution.ctx) }
func (s handlerScope) EndReplay()         { s.execution.log.SetMuted(false) }

// OnHandlerGoroutine looks for run.execute on the stack, because identifying the goroutine beforehand would slow down every job.
func (s handlerScope) OnHandlerGoroutine() bool {
	execute := runtime.FuncForPC(reflect.ValueOf((*run).execute).Pointer()).Name()
	callers := make([]uintptr, 64)
	for skip := 0; ; skip += len(callers) {
		n := runtime.Callers(skip, callers)
		for _, pc := range callers[:n] {
			if runtime.FuncForPC(pc-1).Name() == execute {
				return true
			}
		}
		if n < len(callers) {
			return false
		}
	}
}

func (s handlerScope) ConfirmLease() error { return s.run.confirmLease(s.execution, nil) }

func (s handlerScope) Linger() (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(s.run.claiming, s.run.worker.config.Linger)
	stop := s.run.runQueue.linger(cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

func (s handlerScope) FailureOf(err error) *carillonv1.JournalFailure {
	if !isFailure(err) || s.execution.interruptIfSignalled(err) {
		return nil
	}
	return &carillonv1.JournalFailure{
		Error: errorText(err), ErrorType: errorType(err), NonRetryable: errors.As(err, new(*nonRetryable)), RetryAfter: retryDelay(err),
	}
}

// errorType returns the type of the first error in err's chain that is more than a wrapper.
func errorType(err error) string {
	for {
		name, inner := fmt.Sprintf("%T", err), errors.Unwrap(err)
		isWrapper := strings.HasPrefix(name, "*fmt.")
		switch err.(type) {
		case *nonRetryable, *retryAfter:
			isWrapper = true
		}
		if !isWrapper || inner == nil {
			return name
		}
		err = inner
	}
}

func (s handlerScope) Warn(message, step string) {
	e := s.execution
	if s.run.durableWarnings.Allow(e.handlerName+"\x00"+message, time.Hour) {
		Logger(e.ctx).Warn(message, "handler", e.handlerName, "step", step)
	}
}

// AttemptsLeft returns how many more attempts the job's retry policy allows if this one fails. Unlike
// Attempt and MaxAttempts, it allows for the fresh set of attempts that follows a requeue, a
// suspension or a new durable step.
func (e *Execution) AttemptsLeft() uint32 {
	counted := e.Attempt - min(e.uncountedAttempts, e.Attempt)
	if calls := e.durableCalls(); calls != nil && calls.HasRecorded() {
		counted = 1
	}
	return e.MaxAttempts - min(counted, e.MaxAttempts)
}

// closeJournal refuses further durable calls.
func (e *Execution) closeJournal() {
	e.mu.Lock()
	e.hasReturned = true
	calls := e.journal
	e.mu.Unlock()
	if calls != nil {
		calls.Close()
	}
}

// settle waits for the attempt's durable calls. It returns their failure or suspension if there is one, and otherwise err, which
// is the handler's.
func (e *Execution) settle(err error) error {
	e.log.SetMuted(false)
	calls := e.durableCalls()
	if calls == nil {
		return err
	}
	switch end := calls.Wait(err); {
	case end.IsPermanent:
		return NonRetryable(end.Failure)
	case end.Failure != nil:
		return end.Failure
	case end.IsReplay && e.atMostOnce: // a release would make it a dead letter
		return fmt.Errorf("%w: %w", journal.ErrSuspended, SnoozeFor(0))
	case end.IsReplay:
		return Release(journal.ErrSuspended)
	case len(end.Awaits) > 0:
		return &snoozed{awaits: end.Awaits, awaitsAll: end.AwaitsAll, receivedOrder: end.ReceivedOrder}
	}
	return err
}

// failedStep returns the durable step that a requeue should repeat after the permanent failure err, if any.
func (e *Execution) failedStep(err error) string {
	if calls := e.durableCalls(); calls != nil {
		return calls.FailedStep(err)
	}
	return ""
}

// settling shows middleware the attempt's real outcome, even if next has ignored the error of a durable call.
func settling(next Handler) Handler {
	return func(ctx context.Context, e *Execution) ([]byte, error) {
		result, err := next(ctx, e)
		if scope, ok := ctx.Value(scopeKey{}).(handlerScope); ok { // middleware may have replaced e
			err = scope.execution.settle(err)
		}
		return result, err
	}
}
