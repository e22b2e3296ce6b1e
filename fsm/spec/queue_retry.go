package spec

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A job's retry policy is stored with the defaults of version 0.1.0 in the fields that it omits, and every
// level has done so. A field therefore follows the queue's policy, or the defaults in defaults.go, if it has
// that value, unless the job has pinned it by setting the value. That costs ordinary jobs no storage, and
// covers the jobs that were created before queues had policies.
//
// The two policies are merged when an attempt is about to start, and the execution keeps the result.
// An attempt is thus judged by the policy that its worker received.

// RetryFields is a set of fields of storagev1.RetryPolicy. Bit n-1 stands for field number n.
type RetryFields uint32

const (
	retryMaxAttempts RetryFields = 1 << iota
	retryFirstDelay
	retryFactor
	retryMaxDelay
	retryJitter
	retryMaxLost
	retryMaxElapsed
	retryStrictMaxElapsed
)

// OwnRetryFields returns the fields that a job's policy sets itself. The defaults here are those in
// stored rows, so they must never change.
func OwnRetryFields(p *storagev1.RetryPolicy) RetryFields {
	own := RetryFields(p.GetPinned())
	add := func(field RetryFields, isDefault bool) {
		if !isDefault {
			own |= field
		}
	}
	add(retryMaxAttempts, p.GetMaxAttempts() == 5)
	add(retryFirstDelay, p.GetFirstDelayMs() == 1000)
	add(retryFactor, p.GetFactorThousandths() == 2000)
	add(retryMaxDelay, p.GetMaxDelayMs() == max(bound.HourMS, p.GetFirstDelayMs()))
	add(retryJitter, p.GetJitterThousandths() == 100)
	add(retryMaxLost, p.GetMaxLost() == 3)
	add(retryMaxElapsed, p.GetMaxElapsedMs() == 0)
	add(retryStrictMaxElapsed, !p.GetStrictMaxElapsed())
	return own
}

// mergeRetry returns a job's policy, with the queue's values in the fields that it does not set itself.
// It returns job itself if either policy is nil.
func mergeRetry(job, queue *storagev1.RetryPolicy) *storagev1.RetryPolicy {
	if job == nil || queue == nil {
		return job
	}
	own := OwnRetryFields(job)
	from := func(field RetryFields) *storagev1.RetryPolicy {
		if own&field != 0 {
			return job
		}
		return queue
	}
	p := &storagev1.RetryPolicy{
		MaxAttempts: from(retryMaxAttempts).MaxAttempts, FirstDelayMs: from(retryFirstDelay).FirstDelayMs,
		FactorThousandths: from(retryFactor).FactorThousandths, MaxDelayMs: from(retryMaxDelay).MaxDelayMs,
		JitterThousandths: from(retryJitter).JitterThousandths, MaxLost: from(retryMaxLost).MaxLost,
		MaxElapsedMs: from(retryMaxElapsed).MaxElapsedMs, StrictMaxElapsed: from(retryStrictMaxElapsed).StrictMaxElapsed,
	}
	if own&retryFirstDelay != 0 && own&retryMaxDelay == 0 && p.MaxDelayMs != 0 {
		p.MaxDelayMs = max(p.MaxDelayMs, p.FirstDelayMs) // the queue's maximum must not override the job's delay
	}
	return p
}

// RetryOf returns the retry policy that applies to e. For an execution that is not running or
// finished, call query.ReadNextRetry first.
func RetryOf(e *storagev1.Execution) *storagev1.RetryPolicy {
	if e.Template.GetAtMostOnce() {
		return singleAttempt
	}
	if e.Retry != nil {
		return e.Retry
	}
	return EffectiveRetry(e.Template, nil)
}

// PrepareRetry gives e, which is not running, the policy of its next attempt. queue may be nil.
func PrepareRetry(e *storagev1.Execution, queue *storagev1.RetryPolicy) {
	if queue == nil && e.Retry == nil {
		return
	}
	p := EffectiveRetry(e.Template, queue)
	switch next := e.Attempt - e.BudgetBase + 1; {
	case p != nil && next > p.MaxAttempts:
		// The queue's limit was lowered after this attempt had been granted. It becomes the last one.
		e.Retry = p.CloneVT()
		e.Retry.MaxAttempts = next
	case queue == nil:
		e.Retry = nil
	default:
		e.Retry = p
	}
}
