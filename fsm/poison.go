package fsm

import (
	"fmt"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A job that kills its workers ends leases without a word. Nothing tells it from workers that die of something else but that
// it goes on, so losses in a row are what counts: they stand in the execution's attempts, and need no counter beside them.
// An outage of the servers loses no lease (see leaseEnd), so it poisons nothing.

// MaxLostInARow is the most that max_lost can ask for: so many of the last attempts are always kept.
const MaxLostInARow = maxKeptAttempts / 2

// lostInARow is how many of e's last attempts, since its last requeue, ended without a word. Each other end of an attempt is a
// word of its worker, which lived.
func lostInARow(e *storagev1.Execution) (n uint32) {
	for i := len(e.Attempts) - 1; i >= 0; i-- {
		if at := e.Attempts[i]; at.Outcome != storagev1.Outcome_OUTCOME_LOST || at.Number <= e.BudgetBase {
			break
		}
		n++
	}
	return n
}

// isPoisoned says whether e has lost as many leases in a row as its job puts up with.
func isPoisoned(e *storagev1.Execution) bool {
	most := e.Template.GetRetry().GetMaxLost()
	return most > 0 && lostInARow(e) >= most
}

// maxLastChanceMS bounds lastChanceDelay.
const maxLastChanceMS = 60_000

// lastChanceDelay is how many milliseconds e waits if it has lost several leases and one more would poison it: some part of its lease's length,
// unless its job wants no jitter. What a worker had beside the job that killed it was lost with it. Ready at once, all would go to the next
// worker together, and be poisoned together.
func lastChanceDelay(e *storagev1.Execution) int64 {
	retry := e.Template.GetRetry()
	if lost := lostInARow(e); lost < 2 || lost+1 != retry.GetMaxLost() || retry.GetJitterThousandths() == 0 {
		return 0
	}
	id := IdentityOf(e)
	return int64(jitterHash(&id, e.Attempt) % uint64(min(e.LeaseLengthMs, maxLastChanceMS)+1))
}

// poisonedError is the error of a poisoned execution. It stands in rows: a promise, as errorLeaseLost is.
func poisonedError(e *storagev1.Execution) string {
	return fmt.Sprintf("poisoned: lease lost (%d in a row)", lostInARow(e))
}

// DeadReason says why e is a dead letter; unspecified when it is none.
func DeadReason(e *storagev1.Execution) storagev1.DeadReason {
	switch {
	case e.State != storagev1.ExecutionState_EXECUTION_STATE_DEAD:
		return storagev1.DeadReason_DEAD_REASON_UNSPECIFIED
	case isPoisoned(e):
		return storagev1.DeadReason_DEAD_REASON_POISONED
	default:
		return storagev1.DeadReason_DEAD_REASON_FAILED
	}
}
