package attempts

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/retry"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// An attempt timeout needs no timer of its own. It caps the lease's deadline, so the
// lease-end timer fires in time and FireLeaseEnd decides which of the two limits came
// first. As with a lease, a result that arrives before the timer has fired is accepted.

// timeoutGraceMS is the longest time after a server outage for which an attempt is not
// timed out, so that a worker that finished during the outage can report its result.
const timeoutGraceMS = 10_000

// ErrorTimedOut begins the error of an attempt that timed out. A worker that enforces
// the timeout itself begins its error with the same words. Like errorLeaseLost, it is
// stored in rows and must not change.
const ErrorTimedOut = "attempt timed out"

// timeoutAt returns when the attempt of e, which must have an attempt deadline, times
// out. That is the deadline, unless a leader change or a stall during the attempt has
// started a grace period that ends later.
func (tr *Tracker) timeoutAt(e *storagev1.Execution) int64 {
	if e.DeadlineMs > e.AttemptDeadlineMs {
		return e.DeadlineMs // see renewedDeadline
	}
	if resumed := max(tr.tx.Meta.LeaderSinceMs, tr.tx.ResumedMS); resumed > e.LeasedMs {
		return max(e.AttemptDeadlineMs, resumed+min(e.LeaseLengthMs, timeoutGraceMS))
	}
	return e.AttemptDeadlineMs
}

// renewedDeadline returns the deadline of e's lease after a heartbeat.
//
// A heartbeat during a grace period shows that the worker can reach the server again.
// The end of that period is then stored as the lease's deadline and becomes final, so
// that a series of outages cannot keep a hanging attempt alive.
func (tr *Tracker) renewedDeadline(e *storagev1.Execution) int64 {
	deadline := max(e.DeadlineMs, tr.tx.Stamp+e.LeaseLengthMs)
	switch {
	case e.AttemptDeadlineMs == 0:
		return deadline
	case tr.tx.Stamp < e.AttemptDeadlineMs:
		return max(e.DeadlineMs, min(deadline, e.AttemptDeadlineMs))
	default:
		return tr.timeoutAt(e)
	}
}

// attemptEnd returns when e's attempt ends without a report, and whether it has then
// timed out rather than lost its lease.
func (tr *Tracker) attemptEnd(e *storagev1.Execution) (atMS int64, timedOut bool) {
	end := tr.leaseEnd(e)
	if e.AttemptDeadlineMs == 0 || end < e.AttemptDeadlineMs {
		return end, false
	}
	return tr.timeoutAt(e), true
}

// timeOut ends an attempt that has reached its time limit. The retry policy applies as
// after a failure.
func (tr *Tracker) timeOut(e *storagev1.Execution) {
	message := timeoutError(e, "")
	tr.countTimeout(e)
	at := tr.Record(e, storagev1.Outcome_OUTCOME_TIMED_OUT, message, 0)
	cancelled := e.CancelRequested
	tr.executions.DropLease(e)
	if cancelled {
		at.State = storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
		tr.executions.PutEnded(e, at.State)
		return
	}
	tr.retryAfter(e, at, retry.BackoffMS(e))
}

func (tr *Tracker) countTimeout(e *storagev1.Execution) {
	tr.tx.Meta.TimedOutTotal++
	tr.events.Emit(storagev1.EventType_EVENT_TYPE_TIMED_OUT, e)
}

// reportsTimeout reports whether a worker's failure is the result of the attempt
// timeout. Such a report races with the lease-end timer, and the outcome must not
// depend on which is first.
func (tr *Tracker) reportsTimeout(e *storagev1.Execution, c *storagev1.Completion) bool {
	return e.AttemptDeadlineMs != 0 && c.Outcome == storagev1.Outcome_OUTCOME_FAILED &&
		(tr.tx.Stamp >= tr.timeoutAt(e) || strings.HasPrefix(c.Error, ErrorTimedOut))
}

// confirmsTimeout reports whether c is a worker's report of a timeout that the timer has
// already recorded in at. It says nothing new, so it is accepted rather than recorded as
// late.
func confirmsTimeout(at *storagev1.Attempt, c *storagev1.Completion) bool {
	return at.Outcome == storagev1.Outcome_OUTCOME_TIMED_OUT && at.Digest == 0 &&
		c.Outcome == storagev1.Outcome_OUTCOME_FAILED && strings.HasPrefix(c.Error, ErrorTimedOut)
}

// timeoutError returns the error of e's attempt, which has timed out, followed by the
// details in its worker's error, if any.
func timeoutError(e *storagev1.Execution, reported string) string {
	limit := cmp.Or(e.Template.GetAttemptTimeoutMs(), max(e.AttemptDeadlineMs-e.LeasedMs, 0))
	message := fmt.Sprintf("%s after %s", ErrorTimedOut, retry.DurationText(limit))
	if detail := strings.TrimLeft(strings.TrimPrefix(reported, ErrorTimedOut), ": "); detail != "" {
		message += ": " + detail
	}
	return bound.Clip(message)
}
