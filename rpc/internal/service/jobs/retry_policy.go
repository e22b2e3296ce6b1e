package jobs

import (
	"cmp"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// parseRetry translates a retry policy, each unset field by its default. After hashing the request, the caller must call
// raiseDefaultMaxDelay.
func parseRetry(v *validate.Violations, r *carillonv1.RetryPolicy) *storagev1.RetryPolicy {
	out := &storagev1.RetryPolicy{
		MaxAttempts: cmp.Or(r.GetMaxAttempts(), limits.DefaultAttempts),
		FirstDelayMs: v.Duration("job.retry.first_delay", r.GetFirstDelay(), limits.DefaultFirstDelay, 0,
			limits.MaxFirstDelay),
		FactorThousandths: cmp.Or(r.GetFactorThousandths(), limits.DefaultFactor),
		MaxDelayMs:        v.Duration("job.retry.max_delay", r.GetMaxDelay(), limits.DefaultMaxDelay, 0, limits.MaxRetryDelay),
		JitterThousandths: limits.DefaultJitter,
		MaxElapsedMs:      v.Duration("job.retry.max_elapsed", r.GetMaxElapsed(), 0, limits.MinRetryElapsed, limits.MaxRetryElapsed),
		StrictMaxElapsed:  r.GetStrictMaxElapsed(),
		MaxLost:           cmp.Or(r.GetMaxLost(), limits.DefaultMaxLost),
	}
	if r != nil && r.JitterThousandths != nil {
		out.JitterThousandths = *r.JitterThousandths
	}
	if out.MaxAttempts > limits.MaxAttempts {
		v.Add("job.retry.max_attempts", "is %d; it must be %d to %d", out.MaxAttempts, limits.MinAttempts, limits.MaxAttempts)
	}
	if out.MaxLost > fsm.MaxLostInARow {
		v.Add("job.retry.max_lost", "is %d; it must be 1 to %d", out.MaxLost, fsm.MaxLostInARow)
	}
	if f := out.FactorThousandths; f < limits.MinFactor || f > limits.MaxFactor {
		v.Add("job.retry.factor_thousandths", "is %d; it must be %d to %d", f, limits.MinFactor, limits.MaxFactor)
	}
	if out.JitterThousandths > limits.MaxJitter {
		v.Add("job.retry.jitter_thousandths", "is %d; it must be 0 to %d", out.JitterThousandths, limits.MaxJitter)
	}
	if out.StrictMaxElapsed && r.MaxElapsed == nil {
		v.Warn("strict_max_elapsed_unused", "retry.strict_max_elapsed has no effect without retry.max_elapsed (--retry-max-elapsed)")
	}
	if r.GetMaxDelay() != nil && out.MaxDelayMs > 0 && out.MaxDelayMs < out.FirstDelayMs {
		limit := time.Duration(out.MaxDelayMs) * time.Millisecond
		v.Warn("retry_delay_capped", "retry.first_delay is %s, but retry.max_delay limits every delay to %s; "+
			"raise retry.max_delay (--retry-max-delay) to wait longer", time.Duration(out.FirstDelayMs)*time.Millisecond, limit)
	}
	return out
}

// raiseDefaultMaxDelay raises t's maximum delay to its first delay, unless the requested policy has a maximum of its own.
//
// It must run after the request has been hashed. Hashes cover defaults, and those that the first release stored have a maximum
// of limits.DefaultMaxDelay whatever the first delay. A retry must produce the same hash on every version.
func raiseDefaultMaxDelay(t *storagev1.Template, requested *carillonv1.RetryPolicy) {
	if policy := t.GetRetry(); policy != nil && requested != nil && requested.MaxDelay == nil {
		policy.MaxDelayMs = max(policy.MaxDelayMs, policy.FirstDelayMs)
	}
}
