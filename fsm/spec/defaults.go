package spec

import (
	"bytes"
	"cmp"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A job keeps the defaults that it was created with. Requests and rows mark an omitted setting in the same way in every version, and
// Template.safe_defaults says what the omission means:
//
//	                                   without the flag        with it
//	retry.max_attempts                 5                       20
//	retry.max_delay                    1 hour                  10 minutes
//	retry.strict_max_elapsed           off                     on
//	a step's retry policy              replaces the job's      overrides the fields that it sets
//	a release of the only attempt      is delivered again      makes a dead letter, unless it is unstarted
//	the overlap policy                 covers scheduled runs   also covers triggers, requeues, backfills and a deleted job's runs
//	a debounced successor              runs at once            waits for its predecessor, and supersedes its retries
//	a debounced dead letter            can be requeued         is refused once its key has a newer job
//	a unique key of another handler    returns that job        is refused
//
// Package rpc sets the flag on every create, put and update once the job's shard has bound.SafeDefaultsLevel. Only a create stores it.

// defaultRetry is the policy of a job with safe defaults if neither it nor its queue has one. It is shared and must not be modified.
var defaultRetry = &storagev1.RetryPolicy{
	MaxAttempts: 20, FirstDelayMs: 1000, FactorThousandths: 2000, MaxDelayMs: 10 * bound.MinuteMS, JitterThousandths: 100, MaxLost: 3,
}

// EffectiveRetry returns the retry policy of t, completed by that of its queue or by the defaults. Both may be nil. The result must not be
// modified.
func EffectiveRetry(t *storagev1.Template, queue *storagev1.RetryPolicy) *storagev1.RetryPolicy {
	return effectiveRetry(t.GetRetry(), queue, t.GetSafeDefaults())
}

func effectiveRetry(job, queue *storagev1.RetryPolicy, hasSafeDefaults bool) *storagev1.RetryPolicy {
	if job == nil || !hasSafeDefaults {
		return mergeRetry(job, queue)
	}
	own, base := OwnRetryFields(job), cmp.Or(queue, defaultRetry)
	if own == 0 {
		return base
	}
	p := mergeRetry(job, base)
	if own&retryStrictMaxElapsed == 0 && base.MaxElapsedMs == 0 {
		p.StrictMaxElapsed = p.MaxElapsedMs != 0
	}
	return p
}

// stepRetry returns the stored form of a step's retry policy.
func stepRetry(run *storagev1.Template, s *storagev1.Step) *storagev1.RetryPolicy {
	if s.Retry == nil || run.Retry == nil || !run.SafeDefaults {
		return cmp.Or(s.Retry, run.Retry)
	}
	p := mergeRetry(s.Retry, run.Retry)
	p.Pinned = uint32(OwnRetryFields(s.Retry) | OwnRetryFields(run.Retry))
	return p
}

// StartsOnce reports whether e becomes a dead letter if a worker releases it after starting it.
func StartsOnce(e *storagev1.Execution) bool {
	t := e.Template
	return t.GetAtMostOnce() || t.GetSafeDefaults() && e.Cleanup == nil && RetryOf(e).GetMaxAttempts() == 1
}

// IsHashOf reports whether a stored hash is that of the request c, whichever defaults the request was accepted with.
func IsHashOf(stored []byte, c *storagev1.CreateJob) bool {
	return bytes.Equal(stored, c.Hash) || len(c.OtherHash) > 0 && bytes.Equal(stored, c.OtherHash)
}

// KeepDefaults returns the definition that a put of want applies over the job j and its template t, which may be nil. It keeps what the
// job has wherever the two differ only in whether a default was spelled out. queue is the retry policy of want's queue, or nil.
func KeepDefaults(want *storagev1.CreateJob, j *storagev1.Job, t *storagev1.Template, queue *storagev1.RetryPolicy) *storagev1.CreateJob {
	retry, stored := retryOver(want.Template, t), t.GetRetry()
	// With a policy on the queue, a setting that is spelled out no longer follows it, which is a change.
	if queue == nil && retry != nil && stored != nil && sameValues(effectiveRetry(retry, nil, t.SafeDefaults), EffectiveRetry(t, nil)) {
		retry = stored
	}
	isStrict := want.StrictOverlap || want.Template.GetSafeDefaults() && j.GetStrictOverlap()
	if sameRetry(retry, want.Template.GetRetry()) && isStrict == want.StrictOverlap {
		return want
	}
	kept := want.CloneVT()
	kept.Template.Retry, kept.StrictOverlap = retry.CloneVT(), isStrict
	return kept
}

// retryOver returns the retry policy that a request stores in the template t, which may be nil. If the request has safe defaults and the
// job does not, a time limit stays strict although the request omits that, and a new limit becomes strict.
func retryOver(request, t *storagev1.Template) *storagev1.RetryPolicy {
	p, stored := request.GetRetry(), t.GetRetry()
	if p == nil || stored == nil || t.SafeDefaults || !request.SafeDefaults || OwnRetryFields(p)&retryStrictMaxElapsed != 0 {
		return p
	}
	p = p.CloneVT()
	p.StrictMaxElapsed = stored.StrictMaxElapsed || p.MaxElapsedMs != 0 && p.MaxElapsedMs != stored.MaxElapsedMs
	return p
}

// IsStrictByDefault reports whether a request with the template t, which may be nil, applies an overlap policy to triggers without
// saying so.
func IsStrictByDefault(policy storagev1.Overlap, t *storagev1.Template) bool {
	return policy > storagev1.Overlap_OVERLAP_ALLOW && t.GetSafeDefaults()
}
