package spec

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// MayPrefetch reports whether the attempt of e could wait in a worker without harm. That is the current attempt if e is leased, and
// otherwise the next, for which PrepareRetry must have been called.
//
// Losing a prefetched lease is not counted, although the work may have started. So that this grants at most one additional run, an
// execution that has lost a lease is not prefetched again. Neither is one for which the time of its start matters.
func MayPrefetch(e *storagev1.Execution) bool {
	retry, counted := RetryOf(e), e.Attempt-e.BudgetBase
	if e.State != storagev1.ExecutionState_EXECUTION_STATE_LEASED {
		counted++
	}
	isLost := func(at *storagev1.Attempt) bool { return at.Outcome == storagev1.Outcome_OUTCOME_LOST }
	switch {
	case counted >= retry.GetMaxAttempts(), retry.GetMaxLost() == 1, slices.ContainsFunc(e.Attempts, isLost):
		return false
	case counted > 1 && retry.GetMaxElapsedMs() > 0, e.Template.GetStartDeadlineMs() > 0, e.Cleanup != nil:
		return false
	}
	return true
}

// PrefetchWaitMS returns how much of the time until e's attempt deadline is allowed for waiting in its worker.
func PrefetchWaitMS(e *storagev1.Execution) int64 {
	if e.Prefetched {
		return bound.MaxPrefetchWaitMS
	}
	return 0
}
