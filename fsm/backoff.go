package fsm

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// BackoffMS is the delay, jitter included, that a leased execution's retry policy applies if its current attempt fails.
func BackoffMS(e *storagev1.Execution) int64 {
	id := IdentityOf(e)
	return retryDelay(e.Template.GetRetry(), &id, e.Attempt-e.BudgetBase, e.Attempt)
}
