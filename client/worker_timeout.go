package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// prefetchShare is the reciprocal of the part of its attempt timeout that a prefetched
// execution may spend waiting for a handler slot.
const prefetchShare = 10

// limitAttempt makes d's context expire at the attempt deadline, which needs no contact
// with the server. The timeout runs from the claim, so a prefetched execution that
// waits too long is released before it times out without having run.
func (r *run) limitAttempt(d *delivery) {
	e := d.execution
	ctx, cancel := context.WithDeadlineCause(d.ctx, e.attemptDeadline, ErrAttemptTimeout)
	d.ctx, e.stopTimers = ctx, cancel
	if r.worker.config.Prefetch == 0 {
		return
	}
	waiting := time.AfterFunc(time.Until(e.attemptDeadline)/prefetchShare, func() {
		// While it is in the run queue, the execution keeps Run from returning.
		if r.runQueue.remove(e) != nil {
			r.giveBack(d)
		}
	})
	e.stopTimers = func() {
		waiting.Stop()
		cancel()
	}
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
	if !e.attemptDeadline.IsZero() && !e.Deadline().Before(e.attemptDeadline) {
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
