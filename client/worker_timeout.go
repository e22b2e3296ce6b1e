package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// startTimeout begins e's attempt timeout, if it has one. It returns a context that expires then, which needs no contact with the server.
func (e *Execution) startTimeout(ctx context.Context) context.Context {
	if e.timeout == 0 {
		return ctx
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.attemptDeadline = time.Now().Add(e.timeout)
	ctx, e.stopTimeout = context.WithDeadlineCause(ctx, e.attemptDeadline, ErrAttemptTimeout)
	return ctx
}

// giveUp reports the timeout of a stuck handler, so that its job can be retried. The handler keeps its slot.
func (r *run) giveUp(ctx context.Context, e *Execution) {
	e.wasGivenUp = true
	failed := timeoutFailure(errAbandoned.Error())
	end := &outcome{
		name: "timed_out", text: failed.Error, err: fmt.Errorf("%w: %w", ErrAttemptTimeout, errAbandoned),
		item: &carillonv1.CompleteItem{ExecutionId: e.id, LeaseToken: e.token, Outcome: failure(failed)},
	}
	r.executions.Add(1)
	r.report(ctx, e, end, func() {
		r.activeLeases.remove(e)
		r.executions.Done()
	})
}

// timedOut reports whether the attempt timeout is what stopped e's handler. A handler
// that passes its context's deadline on may return just before the context expires.
func timedOut(ctx context.Context, e *Execution) bool {
	if e.attemptDeadline.IsZero() {
		return false
	}
	if cause := context.Cause(ctx); cause != nil {
		return errors.Is(cause, ErrAttemptTimeout)
	}
	return !time.Now().Before(e.attemptDeadline)
}

// whyLeaseEnded returns the cause for a lease that the server says has ended. One that
// was renewed up to the attempt deadline cannot have expired, so the attempt has timed
// out on the server slightly before it does here.
func (e *Execution) whyLeaseEnded() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.attemptDeadline.IsZero() && !e.deadline.Before(e.attemptDeadline) {
		return ErrAttemptTimeout
	}
	return ErrLeaseLost
}

// timeoutFailure returns the report of an attempt that timed out, given its handler's
// error message. The server recognizes the report by its first words.
func timeoutFailure(text string) *carillonv1.Failed {
	prefix := ErrAttemptTimeout.Error()
	switch {
	case text == context.DeadlineExceeded.Error() || text == context.Canceled.Error():
		text = prefix
	case !strings.HasPrefix(text, prefix):
		text = errorText(errors.New(prefix + ": " + text))
	}
	return &carillonv1.Failed{Error: text}
}

// reportsTimeout reports whether item is the report of an attempt that timed out. The
// server rejects it if the attempt has already ended, which needs no warning.
func reportsTimeout(item *carillonv1.CompleteItem) bool {
	return strings.HasPrefix(item.GetFailed().GetError(), ErrAttemptTimeout.Error())
}
