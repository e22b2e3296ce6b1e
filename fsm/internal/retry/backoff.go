// Package retry evaluates an execution's retry policy: the next delay, and whether to give up.
// Package attempts acts on the result. It has no state.
package retry

import (
	"encoding/binary"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// BackoffMS is the delay, jitter included, that a leased execution's retry policy applies if its current attempt fails.
func BackoffMS(e *storagev1.Execution) int64 {
	id := keys.IdentityOf(e)
	return delay(e.Template.GetRetry(), &id, e.Attempt-e.BudgetBase, e.Attempt)
}

// BudgetSpent reports whether e has used all its attempts.
func BudgetSpent(e *storagev1.Execution) bool {
	return e.Attempt-e.BudgetBase >= max(e.Template.GetRetry().GetMaxAttempts(), 1)
}

// TooLate reports whether a retry at atMS would start after the time limit of e's
// retry policy.
func TooLate(e *storagev1.Execution, atMS int64) bool {
	limit := e.Template.GetRetry().GetMaxElapsedMs()
	return limit > 0 && e.BudgetStartedMs != 0 && atMS > e.BudgetStartedMs+limit
}

// TooLateError returns the error of an execution that it is too late to retry. Like
// errorLeaseLost, it is stored in rows and must not change.
func TooLateError(e *storagev1.Execution, lastError string) string {
	limit := DurationText(e.Template.GetRetry().GetMaxElapsedMs())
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
