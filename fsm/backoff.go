package fsm

import (
	"fmt"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// BackoffMS is the delay, jitter included, that a leased execution's retry policy applies if its current attempt fails.
func BackoffMS(e *storagev1.Execution) int64 {
	id := IdentityOf(e)
	return retryDelay(e.Template.GetRetry(), &id, e.Attempt-e.BudgetBase, e.Attempt)
}

// retryAfter schedules the attempt that follows the failed attempt at, or makes e a dead
// letter if its retry policy allows no more. The caller has dropped the lease.
func (a *apply) retryAfter(e *storagev1.Execution, at *storagev1.Attempt, delayMS int64) {
	until := a.stamp + max(delayMS, 0)
	switch {
	case at.Outcome == storagev1.Outcome_OUTCOME_FAILED_FINAL || budgetSpent(e):
		a.giveUp(e, at, at.Error)
	case tooLateToRetry(e, until):
		a.giveUp(e, at, retryTimeError(e, at.Error))
	default:
		e.Error = at.Error
		a.meta.RetriedTotal++
		a.waitUntil(e, at, until, storagev1.EventType_EVENT_TYPE_RETRYING)
	}
}

// giveUp makes e a dead letter after the attempt at. If it is requeued, the time limit of
// its retry policy starts again.
func (a *apply) giveUp(e *storagev1.Execution, at *storagev1.Attempt, message string) {
	e.Error, e.BudgetStartedMs = message, 0
	if a.m.outlivedJob(e) { // it could never be requeued, and its payload is gone
		at.State = storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
		a.putEnded(e, at.State)
		return
	}
	at.State = storagev1.ExecutionState_EXECUTION_STATE_DEAD
	a.putDead(e)
}

func budgetSpent(e *storagev1.Execution) bool {
	return e.Attempt-e.BudgetBase >= max(e.Template.GetRetry().GetMaxAttempts(), 1)
}

// tooLateToRetry reports whether a retry at atMS would start after the time limit of e's
// retry policy.
func tooLateToRetry(e *storagev1.Execution, atMS int64) bool {
	limit := e.Template.GetRetry().GetMaxElapsedMs()
	return limit > 0 && e.BudgetStartedMs != 0 && atMS > e.BudgetStartedMs+limit
}

// retryTimeError returns the error of an execution that it is too late to retry. Like
// errorLeaseLost, it is stored in rows and must not change.
func retryTimeError(e *storagev1.Execution, lastError string) string {
	limit := durationText(e.Template.GetRetry().GetMaxElapsedMs())
	message := fmt.Sprintf("no retry within retry.max_elapsed (%s)", limit)
	if lastError != "" {
		message += ": " + lastError
	}
	return clip(message)
}
