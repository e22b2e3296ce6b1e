package retry

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A poison job crashes its workers, so its leases expire without a report. It differs
// from workers dying for other reasons only in that it keeps happening, so what counts
// is consecutive lost leases. Those are read from the execution's attempts and need no
// separate counter. A server outage loses no leases, so it poisons
// nothing.

// ConsecutiveLostLeases returns how many of e's latest attempts, since its last requeue, lost
// their lease. Any other outcome shows that the worker survived, and resets the count.
func ConsecutiveLostLeases(e *storagev1.Execution) (n uint32) {
	for i := len(e.Attempts) - 1; i >= 0; i-- {
		if at := e.Attempts[i]; at.Outcome != storagev1.Outcome_OUTCOME_LOST || at.Number <= e.BudgetBase {
			break
		}
		n++
	}
	return n
}

// IsPoisoned reports whether e has reached its job's limit of consecutive lost leases.
func IsPoisoned(e *storagev1.Execution) bool {
	most := e.Template.GetRetry().GetMaxLost()
	return most > 0 && ConsecutiveLostLeases(e) >= most
}

// maxLastChanceMS bounds LastChanceDelay.
const maxLastChanceMS = 60_000

// LastChanceDelay returns the delay, in milliseconds, before e's next attempt if it
// has lost several leases and one more would poison it. The delay is a pseudo-random
// fraction of the lease duration, or 0 if the job has no jitter. A crashed worker also
// loses its innocent executions; without the delay they would all go to the next
// worker together and be poisoned together.
func LastChanceDelay(e *storagev1.Execution) int64 {
	retry := e.Template.GetRetry()
	if lost := ConsecutiveLostLeases(e); lost < 2 || lost+1 != retry.GetMaxLost() || retry.GetJitterThousandths() == 0 {
		return 0
	}
	id := keys.IdentityOf(e)
	return int64(jitterHash(&id, e.Attempt) % uint64(min(e.LeaseLengthMs, maxLastChanceMS)+1))
}

// PoisonedError returns the error of a poisoned execution. Like errorLeaseLost, it is
// stored in rows and must not change.
func PoisonedError(e *storagev1.Execution) string {
	return fmt.Sprintf("poisoned: lease lost (%d in a row)", ConsecutiveLostLeases(e))
}

// DeadReason says why e is a dead letter; unspecified when it is none.
func DeadReason(e *storagev1.Execution) storagev1.DeadReason {
	switch {
	case e.State != storagev1.ExecutionState_EXECUTION_STATE_DEAD:
		return storagev1.DeadReason_DEAD_REASON_UNSPECIFIED
	case e.Restored:
		return storagev1.DeadReason_DEAD_REASON_RESTORED
	case IsPoisoned(e):
		return storagev1.DeadReason_DEAD_REASON_POISONED
	default:
		return storagev1.DeadReason_DEAD_REASON_FAILED
	}
}
