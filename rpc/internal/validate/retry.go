package validate

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// An omitted retry setting is hashed and stored as its default of version 0.1.0, whatever it means today. These two have changed since.
const (
	omittedAttempts = 5
	omittedMaxDelay = time.Hour
)

// Retry translates the retry policy of a job or a queue to the form that request hashes cover. The caller must then call CompleteRetry
// or WithSafeDefaults.
func (v *Violations) Retry(field string, r *carillonv1.RetryPolicy) *storagev1.RetryPolicy {
	// The path is built only for a duration that is set, which keeps an ordinary create from allocating it.
	duration := func(name string, d *durationpb.Duration, def, low, high time.Duration) int64 {
		if d == nil {
			return def.Milliseconds()
		}
		return v.Duration(field+name, d, def, low, high)
	}
	out := &storagev1.RetryPolicy{
		MaxAttempts:       cmp.Or(r.GetMaxAttempts(), omittedAttempts),
		FirstDelayMs:      duration(".first_delay", r.GetFirstDelay(), limits.DefaultFirstDelay, 0, limits.MaxFirstDelay),
		FactorThousandths: cmp.Or(r.GetFactorThousandths(), limits.DefaultFactor),
		MaxDelayMs:        duration(".max_delay", r.GetMaxDelay(), omittedMaxDelay, 0, limits.MaxRetryDelay),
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
	if out.MaxLost > bound.MaxLostInARow {
		v.Add(field+".max_lost", "is %d; it must be 1 to %d", out.MaxLost, bound.MaxLostInARow)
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

// CompleteRetry turns the result of Retry into the stored form of a job's policy. It raises an omitted maximum delay to the first delay,
// and pins the settings that were given but would count as omitted.
//
// It must run after the request has been hashed, because version 0.1.0 did neither, and a retry must produce the same hash on every
// version.
func CompleteRetry(policy *storagev1.RetryPolicy, requested *carillonv1.RetryPolicy) {
	if requested.GetMaxDelay() == nil {
		policy.MaxDelayMs = max(policy.MaxDelayMs, policy.FirstDelayMs)
	}
	var given uint32
	for field := range requested.ProtoReflect().Range {
		given |= 1 << (field.Number() - 1)
	}
	policy.Pinned = given &^ uint32(spec.OwnRetryFields(policy))
}

// WithSafeDefaults returns a copy of the result of Retry in which each omitted setting has today's default.
func WithSafeDefaults(policy *storagev1.RetryPolicy, requested *carillonv1.RetryPolicy) *storagev1.RetryPolicy {
	t := &storagev1.Template{Retry: policy.CloneVT(), SafeDefaults: true}
	CompleteRetry(t.Retry, requested)
	return spec.EffectiveRetry(t, nil).CloneVT()
}

// WithFormerDefaults returns the policy that versions up to 0.5.0 stored for a queue, by which a create that they accepted is recognized.
func WithFormerDefaults(requested *carillonv1.RetryPolicy) *storagev1.RetryPolicy {
	policy := new(Violations).Retry("", requested)
	CompleteRetry(policy, requested)
	policy.Pinned = 0
	return policy
}
