package validate

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// StrictUnused is the text of the warning strict_max_elapsed_unused.
const StrictUnused = "retry.strict_max_elapsed has no effect without retry.max_elapsed (--retry-max-elapsed)"

// Retry translates the retry policy of a job or a queue, each unset field by its default. The caller must then call
// RaiseDefaultMaxDelay.
func (v *Violations) Retry(field string, r *carillonv1.RetryPolicy) *storagev1.RetryPolicy {
	// The path is built only for a duration that is set, which keeps an ordinary create from allocating it.
	duration := func(name string, d *durationpb.Duration, def, low, high time.Duration) int64 {
		if d == nil {
			return def.Milliseconds()
		}
		return v.Duration(field+name, d, def, low, high)
	}
	out := &storagev1.RetryPolicy{
		MaxAttempts:       cmp.Or(r.GetMaxAttempts(), limits.DefaultAttempts),
		FirstDelayMs:      duration(".first_delay", r.GetFirstDelay(), limits.DefaultFirstDelay, 0, limits.MaxFirstDelay),
		FactorThousandths: cmp.Or(r.GetFactorThousandths(), limits.DefaultFactor),
		MaxDelayMs:        duration(".max_delay", r.GetMaxDelay(), limits.DefaultMaxDelay, 0, limits.MaxRetryDelay),
		JitterThousandths: limits.DefaultJitter,
		MaxElapsedMs:      duration(".max_elapsed", r.GetMaxElapsed(), 0, limits.MinRetryElapsed, limits.MaxRetryElapsed),
		StrictMaxElapsed:  r.GetStrictMaxElapsed(),
		MaxLost:           cmp.Or(r.GetMaxLost(), limits.DefaultMaxLost),
	}
	if r != nil && r.JitterThousandths != nil {
		out.JitterThousandths = *r.JitterThousandths
	}
	if out.MaxAttempts > limits.MaxAttempts {
		v.Add(field+".max_attempts", "is %d; it must be %d to %d", out.MaxAttempts, limits.MinAttempts, limits.MaxAttempts)
	}
	if out.MaxLost > fsm.MaxLostInARow {
		v.Add(field+".max_lost", "is %d; it must be 1 to %d", out.MaxLost, fsm.MaxLostInARow)
	}
	if f := out.FactorThousandths; f < limits.MinFactor || f > limits.MaxFactor {
		v.Add(field+".factor_thousandths", "is %d; it must be %d to %d", f, limits.MinFactor, limits.MaxFactor)
	}
	if out.JitterThousandths > limits.MaxJitter {
		v.Add(field+".jitter_thousandths", "is %d; it must be 0 to %d", out.JitterThousandths, limits.MaxJitter)
	}
	if r.GetMaxDelay() != nil && out.MaxDelayMs > 0 && out.MaxDelayMs < out.FirstDelayMs {
		limit := time.Duration(out.MaxDelayMs) * time.Millisecond
		v.Warn("retry_delay_capped", "retry.first_delay is %s, but retry.max_delay limits every delay to %s; "+
			"raise retry.max_delay (--retry-max-delay) to wait longer", time.Duration(out.FirstDelayMs)*time.Millisecond, limit)
	}
	return out
}

// RaiseDefaultMaxDelay raises a policy's maximum delay to its first delay, unless the requested policy has a maximum of its own.
//
// For a job, it must run after the request has been hashed. Hashes cover defaults, and those that version 0.1.0 stored have a
// maximum of limits.DefaultMaxDelay whatever the first delay. A retry must produce the same hash on every version.
func RaiseDefaultMaxDelay(policy *storagev1.RetryPolicy, requested *carillonv1.RetryPolicy) {
	if requested.GetMaxDelay() == nil {
		policy.MaxDelayMs = max(policy.MaxDelayMs, policy.FirstDelayMs)
	}
}
