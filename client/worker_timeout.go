package client

import (
	"context"
	"errors"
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
	e.beatBy = func(at time.Time) { r.activeLeases.expedite([]*Execution{e}, at) }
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

// EnforceTimeout declares that the handler is certain to return after its attempt timeout,
// for example because it kills a process. The attempt then lasts until the handler has
// returned, so its error is stored and no retry runs beside it. Otherwise the server ends
// the attempt at the timeout, which also protects against a handler that hangs.
//
// Call it when the handler starts. It has no effect without an attempt timeout, or on a
// cluster below state machine level 3.
func (e *Execution) EnforceTimeout() {
	if e.beatBy == nil {
		return
	}
	e.mu.Lock()
	e.enforcesTimeout = true
	e.mu.Unlock()
	// The server must know before the timeout, but short attempts need no heartbeat.
	e.beatBy(time.Now().Add(time.Until(e.attemptDeadline) / 4))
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
// server has usually ended such an attempt already, and then rejects the report.
func reportsTimeout(item *carillonv1.CompleteItem) bool {
	return strings.HasPrefix(item.GetFailed().GetError(), ErrAttemptTimeout.Error())
}
