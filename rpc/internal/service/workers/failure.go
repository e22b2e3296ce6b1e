package workers

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// parseFailure translates a failed call of a function into w.
func parseFailure(v *validate.Violations, w *storagev1.JournalWrite, f *carillonv1.JournalFailure) {
	if f.Attempt == 0 {
		v.Add("failure.attempt", "is required: the number of the failed call, from 1")
	}
	if f.Policy == nil {
		v.Add("failure.policy", "is required; an empty one has the defaults")
	}
	w.Failure = &storagev1.StepFailure{
		Attempt: f.Attempt, NonRetryable: f.NonRetryable, TimedOut: f.TimedOut,
		Error:     apierror.CutText(f.Error, limits.MaxErrorBytes),
		ErrorType: apierror.CutText(f.ErrorType, limits.MaxStepErrorTypeBytes),
	}
	w.Value = f.Details
	v.Size("failure.details", len(w.Value), limits.MaxResultBytes)
	w.Policy, w.RunTimeUs = parsePolicy(v, "failure.policy", f.Policy), parseRunTime(v, "failure.run_time", f.RunTime)
	w.DelayMs, w.HasDelay = v.Duration("failure.retry_after", f.RetryAfter, 0, 0, limits.MaxRetryDelay), f.RetryAfter != nil
}

// parsePolicy validates a policy, which may be nil, and fills in its defaults.
func parsePolicy(v *validate.Violations, field string, p *carillonv1.StepPolicy) *storagev1.StepPolicy {
	if p == nil {
		return nil
	}
	if p.MaxAttempts > limits.MaxStepAttempts {
		v.Add(field+".max_attempts", "is %d; at most %d are allowed", p.MaxAttempts, limits.MaxStepAttempts)
	}
	initialMS := v.Duration(field+".initial_backoff", p.InitialBackoff, limits.DefaultStepBackoff, 0, limits.MaxRetryDelay)
	longest := max(limits.DefaultMaxStepBackoff, time.Duration(initialMS)*time.Millisecond)
	return &storagev1.StepPolicy{
		MaxAttempts:      cmp.Or(p.MaxAttempts, limits.DefaultStepAttempts),
		InitialBackoffMs: initialMS,
		MaxBackoffMs:     v.Duration(field+".max_backoff", p.MaxBackoff, longest, 0, limits.MaxRetryDelay),
		TimeoutMs:        v.Duration(field+".timeout", p.Timeout, 0, time.Millisecond, limits.MaxStepTimeout),
	}
}

// parseRunTime returns the duration of a call in microseconds, or 0 if it is unset.
func parseRunTime(v *validate.Violations, field string, d *durationpb.Duration) int64 {
	if d == nil {
		return 0
	}
	v.Duration(field, d, 0, 0, limits.Horizon)
	return max(d.AsDuration().Microseconds(), 1)
}
