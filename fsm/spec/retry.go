package spec

import (
	"encoding/binary"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// BackoffMS is the delay, jitter included, that a leased execution's retry policy applies if its current attempt
// fails.
func BackoffMS(e *storagev1.Execution) int64 {
	id := keys.IdentityOf(e)
	return delay(RetryOf(e), &id, e.Attempt-e.BudgetBase, e.Attempt)
}

// AttemptsSpent reports whether e has used all its attempts.
func AttemptsSpent(e *storagev1.Execution) bool {
	return e.Attempt-e.BudgetBase >= max(RetryOf(e).GetMaxAttempts(), 1)
}

// TooLateToRetry reports whether a retry at atMS would start after the time limit of e's
// retry policy.
func TooLateToRetry(e *storagev1.Execution, atMS int64) bool {
	limit := RetryOf(e).GetMaxElapsedMs()
	return limit > 0 && e.BudgetStartedMs != 0 && atMS > e.BudgetStartedMs+limit
}

// TooLateError returns the error of an execution that it is too late to retry. Like
// errorLeaseLost, it is stored in rows and must not change.
func TooLateError(e *storagev1.Execution, lastError string) string {
	limit := DurationText(RetryOf(e).GetMaxElapsedMs())
	message := fmt.Sprintf("no retry within retry.max_elapsed (%s)", limit)
	if lastError != "" {
		message += ": " + lastError
	}
	return bound.Clip(message)
}

// delay returns the backoff after the nth counted attempt: min(first *
// factor^(n-1), max), with jitter.
func delay(p *storagev1.RetryPolicy, id *keys.Identity, n, attempt uint32) int64 {
	limit := p.GetMaxDelayMs()
	if limit <= 0 {
		limit = bound.MaxRetryMS
	}
	factor := int64(p.GetFactorThousandths())
	if factor == 0 {
		factor = 1000
	}
	delay := min(p.GetFirstDelayMs(), limit)
	for i := uint32(1); i < n && factor != 1000 && delay > 0 && delay < limit; i++ {
		delay = min(delay*factor/1000, limit)
	}
	spread := delay * int64(p.GetJitterThousandths()) / 1000
	if spread == 0 {
		return delay
	}
	return delay - spread + int64(jitterHash(id, attempt)%uint64(2*spread+1))
}

// jitterHash returns the deterministic jitter source for an execution's attempt.
func jitterHash(id *keys.Identity, attempt uint32) uint64 {
	var buf [256]byte
	b := keys.AppendIdentity(append(buf[:0], "jitter\x00"...), id, keys.KindChar(id.Kind))
	return xxhash.Sum64(binary.BigEndian.AppendUint32(b, attempt))
}

// DurationText formats a positive number of milliseconds, such as 1h30m or 1s500ms. The
// text is stored in rows and must not change.
func DurationText(ms int64) (text string) {
	for _, unit := range [...]struct {
		name string
		ms   int64
	}{{"d", bound.DayMS}, {"h", 3_600_000}, {"m", 60_000}, {"s", 1000}, {"ms", 1}} {
		if ms >= unit.ms {
			text += fmt.Sprint(ms/unit.ms, unit.name)
			ms %= unit.ms
		}
	}
	return text
}

// A poison job crashes its workers, so its leases expire without a report. It differs
// from workers dying for other reasons only in that it keeps happening, so what counts
// is consecutive lost leases. Those are read from the execution's attempts and need no
// separate counter. A server outage loses no leases, so it poisons
// nothing.

// ConsecutiveLostLeases returns how many of e's latest attempts, since its last requeue, lost
// their lease. Any other outcome shows that the worker survived, and resets the count.
func ConsecutiveLostLeases(e *storagev1.Execution) (n uint32) {
	for i := len(e.Attempts) - 1; i >= 0; i-- {
		if at := e.Attempts[i]; at.Outcome != storagev1.Outcome_OUTCOME_LOST || at.Prefetched || at.Number <= e.BudgetBase {
			break
		}
		n++
	}
	return n
}

// IsPoisoned reports whether e has reached its job's limit of consecutive lost leases.
func IsPoisoned(e *storagev1.Execution) bool {
	most := RetryOf(e).GetMaxLost()
	return most > 0 && ConsecutiveLostLeases(e) >= most
}

// IsLastChance reports whether e would become a dead letter if its current lease expired.
func IsLastChance(e *storagev1.Execution) bool {
	most := RetryOf(e).GetMaxLost()
	return AttemptsSpent(e) || most > 0 && ConsecutiveLostLeases(e)+1 >= most || TooLateToRetry(e, e.DeadlineMs)
}

// maxLastChanceMS bounds LastChanceDelay.
const maxLastChanceMS = 60_000

// LastChanceDelay returns the delay, in milliseconds, before e's next attempt if it
// has lost several leases and one more would poison it. The delay is a pseudo-random
// fraction of the lease duration, or 0 if the job has no jitter. A crashed worker also
// loses its innocent executions; without the delay they would all go to the next
// worker together and be poisoned together.
func LastChanceDelay(e *storagev1.Execution) int64 {
	retry := RetryOf(e)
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
