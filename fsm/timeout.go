package fsm

import (
	"cmp"
	"fmt"
	"strings"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// An attempt timeout needs no timer of its own. It caps the lease's deadline, so the
// lease-end timer fires in time and endLeases decides which of the two limits came
// first. As with a lease, a result that arrives before the timer has fired is accepted.

// timeoutGraceMS is the longest time after a server outage for which an attempt is not
// timed out, so that a worker that finished during the outage can report its result.
const timeoutGraceMS = 10_000

// errorTimedOut begins the error of an attempt that timed out. A worker that enforces
// the timeout itself begins its error with the same words. Like errorLeaseLost, it is
// stored in rows and must not change.
const errorTimedOut = "attempt timed out"

// startTimeLimits starts the attempt timeout of a new lease and, for a first attempt,
// the time limit of the retry policy.
func (a *apply) startTimeLimits(e *storagev1.Execution) {
	if !a.hasJobFeatures() {
		return
	}
	t := e.Template
	if ms := cmp.Or(t.GetAttemptTimeoutMs(), a.m.queues[t.GetQueue()].GetAttemptTimeoutMs()); ms > 0 {
		e.AttemptDeadlineMs = a.stamp + min(ms, maxDurationMS)
		e.DeadlineMs = min(e.DeadlineMs, e.AttemptDeadlineMs)
	}
	if t.GetRetry().GetMaxElapsedMs() > 0 && e.BudgetStartedMs == 0 {
		e.BudgetStartedMs = e.LeasedMs
	}
}

// timeoutAt returns when the attempt of e, which must have an attempt deadline, times
// out. That is the deadline, unless a leader change or a stall during the attempt has
// started a grace period that ends later.
func (a *apply) timeoutAt(e *storagev1.Execution) int64 {
	if e.DeadlineMs > e.AttemptDeadlineMs {
		return e.DeadlineMs // see renewedDeadline
	}
	if resumed := max(a.meta.LeaderSinceMs, a.resumedMS); resumed > e.LeasedMs {
		return max(e.AttemptDeadlineMs, resumed+min(e.LeaseLengthMs, timeoutGraceMS))
	}
	return e.AttemptDeadlineMs
}

// renewedDeadline returns the deadline of e's lease after a heartbeat.
//
// A heartbeat during a grace period shows that the worker can reach the server again.
// The end of that period is then stored as the lease's deadline and becomes final, so
// that a series of outages cannot keep a hanging attempt alive.
func (a *apply) renewedDeadline(e *storagev1.Execution) int64 {
	deadline := max(e.DeadlineMs, a.stamp+e.LeaseLengthMs)
	switch {
	case e.AttemptDeadlineMs == 0:
		return deadline
	case a.stamp < e.AttemptDeadlineMs:
		return max(e.DeadlineMs, min(deadline, e.AttemptDeadlineMs))
	default:
		return a.timeoutAt(e)
	}
}

// attemptEnd returns when e's attempt ends without a report, and whether it has then
// timed out rather than lost its lease.
func (a *apply) attemptEnd(e *storagev1.Execution) (atMS int64, timedOut bool) {
	end := a.leaseEnd(e)
	if e.AttemptDeadlineMs == 0 || end < e.AttemptDeadlineMs {
		return end, false
	}
	return a.timeoutAt(e), true
}

// timeOut ends an attempt that has reached its time limit. The retry policy applies as
// after a failure.
func (a *apply) timeOut(e *storagev1.Execution) {
	message := timeoutError(e, "")
	a.countTimeout(e)
	at := a.recordAttempt(e, storagev1.Outcome_OUTCOME_TIMED_OUT, message, 0)
	cancelled := e.CancelRequested
	a.dropLease(e)
	if cancelled {
		at.State = storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
		a.putEnded(e, at.State)
		return
	}
	a.retryAfter(e, at, BackoffMS(e))
}

func (a *apply) countTimeout(e *storagev1.Execution) {
	a.meta.TimedOutTotal++
	a.emit(storagev1.EventType_EVENT_TYPE_TIMED_OUT, e)
}

// reportsTimeout reports whether a worker's failure is the result of the attempt
// timeout. Such a report races with the lease-end timer, and the outcome must not
// depend on which is first.
func (a *apply) reportsTimeout(e *storagev1.Execution, c *storagev1.Completion) bool {
	return e.AttemptDeadlineMs != 0 && c.Outcome == storagev1.Outcome_OUTCOME_FAILED &&
		(a.stamp >= a.timeoutAt(e) || strings.HasPrefix(c.Error, errorTimedOut))
}

// confirmsTimeout reports whether c is a worker's report of a timeout that the timer has
// already recorded in at. It says nothing new, so it is accepted rather than recorded as
// late.
func confirmsTimeout(at *storagev1.Attempt, c *storagev1.Completion) bool {
	return at.Outcome == storagev1.Outcome_OUTCOME_TIMED_OUT && at.Digest == 0 &&
		c.Outcome == storagev1.Outcome_OUTCOME_FAILED && strings.HasPrefix(c.Error, errorTimedOut)
}

// timeoutError returns the error of e's attempt, which has timed out, followed by the
// details in its worker's error, if any.
func timeoutError(e *storagev1.Execution, reported string) string {
	limit := cmp.Or(e.Template.GetAttemptTimeoutMs(), max(e.AttemptDeadlineMs-e.LeasedMs, 0))
	message := fmt.Sprintf("%s after %s", errorTimedOut, durationText(limit))
	if detail := strings.TrimLeft(strings.TrimPrefix(reported, errorTimedOut), ": "); detail != "" {
		message += ": " + detail
	}
	return clip(message)
}

// durationText formats a positive number of milliseconds, such as 1h30m or 1s500ms. The
// text is stored in rows and must not change.
func durationText(ms int64) (text string) {
	for _, unit := range [...]struct {
		name string
		ms   int64
	}{{"d", dayMS}, {"h", 3_600_000}, {"m", 60_000}, {"s", 1000}, {"ms", 1}} {
		if ms >= unit.ms {
			text += fmt.Sprint(ms/unit.ms, unit.name)
			ms %= unit.ms
		}
	}
	return text
}
