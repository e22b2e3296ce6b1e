package fsm

import (
	"strings"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// complete applies a worker's report of an attempt's outcome, at most once per lease
// token. Repeating the same report gives the same result. A report with an invalid
// token is recorded but not applied.
func (a *apply) complete(c *storagev1.Completion) Item {
	id, err := ParseExecutionID(c.ExecutionId)
	if err != nil {
		return Item{Refusal: refuseField("execution_id", "malformed")}
	}
	switch c.Outcome {
	case storagev1.Outcome_OUTCOME_SUCCEEDED, storagev1.Outcome_OUTCOME_FAILED, storagev1.Outcome_OUTCOME_FAILED_FINAL,
		storagev1.Outcome_OUTCOME_SNOOZED, storagev1.Outcome_OUTCOME_RELEASED:
	default:
		return Item{Refusal: refuseField("outcome", "is not an outcome that a worker can report")}
	}
	if c.UntilMs != 0 && !isInstant(c.UntilMs) {
		return Item{Refusal: refuseField("until", "out of range")}
	}
	if !isDuration(c.RetryAfterMs) {
		return Item{Refusal: refuseField("retry_after", "out of range")}
	}
	e := a.leased(c.Fencing, &id)
	if e == nil {
		return a.completeStale(c, &id)
	}
	digest := completionDigest(c)
	if e.CancelRequested {
		return a.completeCancelled(e, c, digest)
	}
	item := Item{State: a.settle(e, c, digest)}
	item.Refusal = refuseResult(c)
	return item
}

// refuseResult returns a refusal if the result is too large. The attempt has then
// failed, and repeating the report gives the same refusal.
func refuseResult(c *storagev1.Completion) *Refusal {
	if len(c.Result) > MaxResultBytes {
		return refuseField("result", "more than %d bytes: the attempt has failed", MaxResultBytes)
	}
	return nil
}

// errorResultSize is the error of an attempt whose result was too large. Like
// errorLeaseLost it is stored in rows, so it must not change even if the refusal's
// wording or MaxResultBytes does.
const errorResultSize = "result is more than 262144 bytes: the attempt has failed"

// settle applies a valid completion and returns the execution's new state.
func (a *apply) settle(e *storagev1.Execution, c *storagev1.Completion, digest uint64) storagev1.ExecutionState {
	outcome, message := c.Outcome, clip(c.Error)
	switch {
	case refuseResult(c) != nil:
		outcome, message = storagev1.Outcome_OUTCOME_FAILED, errorResultSize
	case a.reportsTimeout(e, c):
		outcome, message = storagev1.Outcome_OUTCOME_TIMED_OUT, timeoutError(e, message)
		a.countTimeout(e)
	}
	at := a.recordAttempt(e, outcome, message, digest)
	if outcome == storagev1.Outcome_OUTCOME_RELEASED {
		a.emit(storagev1.EventType_EVENT_TYPE_RELEASED, e)
	}
	a.dropLease(e)
	switch outcome {
	case storagev1.Outcome_OUTCOME_SUCCEEDED:
		at.State = storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED
		e.Result, e.Error = c.Result, ""
		a.meta.SucceededTotal++
		a.recordSuccess(e)
		a.putEnded(e, at.State)
	case storagev1.Outcome_OUTCOME_RELEASED:
		// Not counted: the next delivery has the same number.
		e.Attempt--
		if e.Attempt == e.BudgetBase && e.BudgetStartedMs == at.StartedMs {
			e.BudgetStartedMs = 0
		}
		a.again(e, at, nil)
	case storagev1.Outcome_OUTCOME_SNOOZED:
		// A snooze uses an attempt number but does not count towards max_attempts, and
		// max_elapsed does not limit it.
		e.BudgetBase++
		until := c.UntilMs
		if c.HasRetryAfter {
			until = a.stamp + c.RetryAfterMs
		}
		a.waitUntil(e, at, max(until, a.stamp), storagev1.EventType_EVENT_TYPE_SNOOZED)
	default:
		if outcome != storagev1.Outcome_OUTCOME_TIMED_OUT {
			a.meta.FailedTotal++
		}
		delay := c.RetryAfterMs
		if !c.HasRetryAfter {
			delay = BackoffMS(e)
		}
		a.retryAfter(e, at, delay)
	}
	return at.State
}

// waitUntil schedules e's next attempt for untilMS, or makes it ready now if that has
// passed.
func (a *apply) waitUntil(e *storagev1.Execution, at *storagev1.Attempt, untilMS int64, event storagev1.EventType) {
	if untilMS <= a.stamp || a.ends(e) {
		a.again(e, at, nil)
		return
	}
	at.State = storagev1.ExecutionState_EXECUTION_STATE_RETRYING
	a.putRetrying(e, untilMS, event)
}

// ends reports whether e must end instead of being retried, because its job was
// deleted or a later occurrence replaces it.
func (a *apply) ends(e *storagev1.Execution) bool {
	return a.m.stopOf(e) == storagev1.JobState_JOB_STATE_DELETED || a.superseded(e)
}

// again makes e ready for another attempt now, unless it must be cancelled.
func (a *apply) again(e *storagev1.Execution, at *storagev1.Attempt, d *matcher) {
	at.State = storagev1.ExecutionState_EXECUTION_STATE_READY
	if a.ends(e) {
		at.State = storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
	}
	a.admit(e, d)
}

// completeCancelled ends an execution whose worker was asked to stop. It is cancelled
// whatever the worker reports. A success is recorded as late and not applied.
func (a *apply) completeCancelled(e *storagev1.Execution, c *storagev1.Completion, digest uint64) Item {
	outcome := storagev1.Outcome_OUTCOME_CANCELLED
	if c.Outcome == storagev1.Outcome_OUTCOME_SUCCEEDED {
		outcome = storagev1.Outcome_OUTCOME_LATE
	}
	a.recordAttempt(e, outcome, clip(c.Error), digest).State = storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
	a.dropLease(e)
	a.putEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
	if outcome == storagev1.Outcome_OUTCOME_LATE {
		a.meta.StaleTotal++
	}
	return cancelledItem(outcome)
}

func cancelledItem(outcome storagev1.Outcome) Item {
	item := Item{State: storagev1.ExecutionState_EXECUTION_STATE_CANCELLED}
	if outcome == storagev1.Outcome_OUTCOME_LATE {
		item.Refusal = refuse(FailedPrecondition, "the execution was cancelled: the success is recorded, not applied")
	}
	return item
}

// completeStale handles a report whose token is no longer valid. It is a retry of an
// accepted report, a different report after an accepted one (a conflict), or a report
// that came too late. The hint locates the execution.
func (a *apply) completeStale(c *storagev1.Completion, id *Identity) Item {
	if c.Fencing > a.meta.Fencing || c.Fencing == 0 {
		return Item{Refusal: refuse(FailedPrecondition, "lease token %d was never granted", c.Fencing)}
	}
	e := readHint(a.s, c.Hint)
	if e == nil || IdentityOf(e) != *id {
		return Item{Refusal: refuse(Moved, "the lease was not found; the execution must be looked up")}
	}
	digest := completionDigest(c)
	for _, at := range e.Attempts {
		if at.Fencing == c.Fencing && confirmsTimeout(at, c) {
			return Item{State: at.State}
		}
		if at.Fencing != c.Fencing || at.Digest == 0 {
			continue
		}
		if at.Digest == digest {
			a.meta.DuplicatesTotal++
			item := Item{State: at.State, Refusal: refuseResult(c)}
			if at.Outcome == storagev1.Outcome_OUTCOME_LATE {
				item = cancelledItem(at.Outcome)
			}
			return item
		}
		a.meta.ConflictsTotal++
		a.putLate(e, c, digest)
		return Item{State: e.State, Refusal: refuseConflict([]string{"outcome"}, "this lease was already completed with a different outcome")}
	}
	a.meta.StaleTotal++
	a.putLate(e, c, digest)
	return Item{State: e.State, Refusal: refuse(FailedPrecondition, "lease token %d is no longer valid", c.Fencing)}
}

// putLate records a rejected report and its outcome in a separate row, without
// changing the execution.
func (a *apply) putLate(e *storagev1.Execution, c *storagev1.Completion, digest uint64) {
	id := IdentityOf(e)
	late := &storagev1.Execution{
		Incarnation: e.Incarnation, Kind: e.Kind, NominalMs: e.NominalMs, Discriminator: e.Discriminator,
		JobVersion: e.JobVersion, State: e.State,
		Attempts: []*storagev1.Attempt{{
			Fencing: c.Fencing, Worker: c.Worker, EndedMs: a.meta.ClockMs, Outcome: c.Outcome, Error: clip(c.Error),
			Digest: digest,
		}},
	}
	a.s.Set(lateKey(a.bucket(e), &id, c.Fencing), mustEncode(late.MarshalVT()))
	ev := a.emit(storagev1.EventType_EVENT_TYPE_LATE_ATTEMPT, e)
	ev.Fencing, ev.Worker = c.Fencing, c.Worker
}

// readHint returns the execution stored at key, or nil.
func readHint(r Reader, key []byte) *storagev1.Execution {
	if len(key) == 0 || key[0] == KindRetrying || key[0] == KindTimer && timerKindOf(key) == TimerStartDeadline {
		return nil
	}
	id, ok := identityInKey(key)
	if !ok && (key[0] != KindLeased || len(key) != 9) {
		return nil
	}
	value, ok := r.Get(key)
	if !ok {
		return nil
	}
	e := decodeExecution(key, value)
	if key[0] != KindLeased && key[0] != KindReady {
		name(e, &id)
	}
	return e
}

// clip bounds an error message.
func clip(s string) string {
	if len(s) > maxErrorBytes {
		s = s[:maxErrorBytes]
	}
	return strings.ToValidUTF8(s, "\uFFFD")
}
