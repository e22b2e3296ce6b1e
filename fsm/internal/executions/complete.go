package executions

import (
	"encoding/binary"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// errorResultSize is the error of an attempt whose result was too large. Like
// filters.ErrorLeaseLost it is stored in rows, so it must not change even if the refusal's
// wording or MaxResultBytes does.
const errorResultSize = "result is more than 262144 bytes: the attempt has failed"

// Complete applies a worker's report of an attempt's outcome, at most once per lease
// token. Repeating the same report gives the same result. A report with an invalid
// token is recorded but not applied.
func (tr *Tracker) Complete(c *storagev1.Completion) result.Item {
	id, err := tr.Tx.ParseExecutionID(c.ExecutionId)
	if err != nil {
		return result.Item{Refusal: result.Invalid("execution_id", "malformed")}
	}
	switch c.Outcome {
	case storagev1.Outcome_OUTCOME_SUCCEEDED, storagev1.Outcome_OUTCOME_FAILED, storagev1.Outcome_OUTCOME_FAILED_FINAL,
		storagev1.Outcome_OUTCOME_SNOOZED, storagev1.Outcome_OUTCOME_RELEASED:
	default:
		return result.Item{Refusal: result.Invalid("outcome", "is not an outcome that a worker can report")}
	}
	if c.UntilMs != 0 && !bound.IsInstant(c.UntilMs) {
		return result.Item{Refusal: result.Invalid("until", "out of range")}
	}
	if !bound.IsDuration(c.RetryAfterMs) {
		return result.Item{Refusal: result.Invalid("retry_after", "out of range")}
	}
	if awaits := tr.awaitsOf(c); len(awaits) > bound.MaxBatch || !bound.AreJournalNames(awaits) {
		return result.Item{Refusal: result.Invalid("awaits", "more than %d names, or a malformed one", bound.MaxBatch)}
	}
	e := tr.Leased(c.Fencing, &id)
	if e == nil {
		return tr.completeStale(c, &id)
	}
	tr.Logs.addLive(e, c.Logs)
	digest := completionDigest(c, tr.awaitsOf(c))
	if e.CancelRequested {
		return tr.completeCancelled(e, c, digest)
	}
	item := result.Item{State: tr.settle(e, c, digest)}
	item.Refusal = refuseResult(c)
	return item
}

// settle applies a valid completion and returns the execution's new state.
func (tr *Tracker) settle(e *storagev1.Execution, c *storagev1.Completion, digest uint64) storagev1.ExecutionState {
	outcome, message := c.Outcome, bound.Clip(c.Error)
	upgradeDelayMS := tr.trackUpgradeWait(e, c)
	var suspension *storagev1.Suspension
	awaits, restart := tr.awaitsOf(c), forbiddenRestart(e, c)
	switch {
	case restart != "":
		outcome, message = storagev1.Outcome_OUTCOME_FAILED, restart
	case e.Cleanup != nil && outcome == storagev1.Outcome_OUTCOME_SUCCEEDED && refuseResult(c) == nil:
		outcome = storagev1.Outcome_OUTCOME_CANCELLED
	case refuseResult(c) != nil:
		outcome, message = storagev1.Outcome_OUTCOME_FAILED, errorResultSize
	case upgradeDelayMS > 0:
		outcome, e.Error = storagev1.Outcome_OUTCOME_RELEASED, message
	case tr.reportsTimeout(e, c):
		outcome, message = storagev1.Outcome_OUTCOME_TIMED_OUT, timeoutError(e, message)
		tr.countTimeout(e)
	case len(awaits) > 0:
		var err error
		if suspension, err = tr.Executions.Journals.Suspend(e, awaits, c.AwaitsAll); err != nil {
			outcome, message = storagev1.Outcome_OUTCOME_FAILED_FINAL, bound.Clip(err.Error())
		}
	}
	tr.noteSteps(e, c, outcome)
	at := tr.endAttempt(e, outcome, message, digest)
	tr.noteErrorSource(at, c)
	if outcome == storagev1.Outcome_OUTCOME_RELEASED {
		tr.Events.Emit(storagev1.EventType_EVENT_TYPE_RELEASED, e)
	}
	tr.Executions.DropLease(e)
	switch outcome {
	case storagev1.Outcome_OUTCOME_SUCCEEDED:
		at.State = storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED
		e.Result, e.Error = c.Result, ""
		tr.Tx.Meta.SucceededTotal++
		tr.Monitors.RecordSuccess(e)
		tr.Executions.PutEnded(e, at.State)
	case storagev1.Outcome_OUTCOME_CANCELLED:
		at.State, e.Cleanup.Finished = storagev1.ExecutionState_EXECUTION_STATE_CANCELLED, true
		tr.Executions.PutEnded(e, at.State)
	case storagev1.Outcome_OUTCOME_RELEASED:
		// Not counted: the next delivery has the same number.
		e.Attempt--
		if e.Attempt == e.BudgetBase && e.BudgetStartedMs == at.StartedMs {
			e.BudgetStartedMs = 0
		}
		tr.waitUntil(e, at, tr.Tx.Stamp+upgradeDelayMS, storagev1.EventType_EVENT_TYPE_SNOOZED)
	case storagev1.Outcome_OUTCOME_SNOOZED:
		if len(awaits) > 0 {
			tr.suspend(e, at, suspension)
			break
		}
		// A snooze uses an attempt number but does not count towards max_attempts, and
		// max_elapsed does not limit it.
		e.BudgetBase++
		until := c.UntilMs
		if c.HasRetryAfter {
			until = tr.Tx.Stamp + c.RetryAfterMs
		}
		tr.waitUntil(e, at, max(until, tr.Tx.Stamp), storagev1.EventType_EVENT_TYPE_SNOOZED)
	default:
		if outcome != storagev1.Outcome_OUTCOME_TIMED_OUT {
			tr.Tx.Meta.FailedTotal++
		}
		delay := c.RetryAfterMs
		if !c.HasRetryAfter {
			delay = spec.BackoffMS(e)
		}
		tr.retryAfter(e, at, delay)
	}
	return at.State
}

// noteErrorSource stores the type and the location of the error that a worker has reported.
func (tr *Tracker) noteErrorSource(at *storagev1.Attempt, c *storagev1.Completion) {
	isFailure := c.Outcome == storagev1.Outcome_OUTCOME_FAILED || c.Outcome == storagev1.Outcome_OUTCOME_FAILED_FINAL
	if isFailure && tr.Tx.Meta.Level >= bound.SelectionLevel {
		at.ErrorType = strings.ToValidUTF8(c.ErrorType[:min(len(c.ErrorType), bound.MaxErrorTypeBytes)], "")
		at.ErrorLocation = strings.ToValidUTF8(c.ErrorLocation[max(0, len(c.ErrorLocation)-bound.MaxErrorLocationBytes):], "")
	}
}

// completeCancelled ends an execution whose worker was asked to stop. It is cancelled
// whatever the worker reports. A success is recorded as late and not applied.
func (tr *Tracker) completeCancelled(e *storagev1.Execution, c *storagev1.Completion, digest uint64) result.Item {
	outcome := storagev1.Outcome_OUTCOME_CANCELLED
	if c.Outcome == storagev1.Outcome_OUTCOME_SUCCEEDED {
		outcome = storagev1.Outcome_OUTCOME_LATE
	}
	tr.endAttempt(e, outcome, bound.Clip(c.Error), digest).State = storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
	tr.Executions.DropLease(e)
	tr.Executions.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
	if outcome == storagev1.Outcome_OUTCOME_LATE {
		tr.Tx.Meta.StaleTotal++
	}
	return cancelledItem(outcome)
}

// completeStale handles a report whose token is no longer valid. It is a retry of an
// accepted report, a different report after an accepted one (a conflict), or a report
// that came too late. The hint locates the execution. Its log lines are stored in any case.
func (tr *Tracker) completeStale(c *storagev1.Completion, id *keys.Identity) result.Item {
	if c.Fencing > tr.Tx.Meta.Fencing || c.Fencing == 0 {
		return result.Item{Refusal: result.Refuse(result.FailedPrecondition, "lease token %d was never granted", c.Fencing)}
	}
	e := rows.ExecutionAt(tr.Tx, c.Hint)
	if e == nil || keys.IdentityOf(e) != *id {
		return result.Item{Refusal: result.Refuse(result.Moved, "the lease was not found; the execution must be looked up")}
	}
	tr.Logs.addLate(c.Hint, e, c.Fencing, c.Logs)
	digest := completionDigest(c, tr.awaitsOf(c))
	for _, at := range e.Attempts {
		if at.Fencing == c.Fencing && confirmsTimeout(at, c) {
			return result.Item{State: at.State}
		}
		if at.Fencing != c.Fencing || at.Digest == 0 {
			continue
		}
		if at.Digest == digest {
			tr.Tx.Meta.DuplicatesTotal++
			item := result.Item{State: at.State, Refusal: refuseResult(c)}
			if at.Outcome == storagev1.Outcome_OUTCOME_LATE {
				item = cancelledItem(at.Outcome)
			}
			return item
		}
		tr.Tx.Meta.ConflictsTotal++
		tr.putLate(e, c, digest)
		return result.Item{State: e.State, Refusal: result.Conflict([]string{"outcome"}, "this lease was already completed with a different outcome")}
	}
	tr.Tx.Meta.StaleTotal++
	tr.putLate(e, c, digest)
	return result.Item{State: e.State, Refusal: result.Refuse(result.FailedPrecondition, "lease token %d is no longer valid", c.Fencing)}
}

// putLate records a rejected report and its outcome in a separate row, without
// changing the execution.
func (tr *Tracker) putLate(e *storagev1.Execution, c *storagev1.Completion, digest uint64) {
	id := keys.IdentityOf(e)
	late := &storagev1.Execution{
		Incarnation: e.Incarnation, Kind: e.Kind, NominalMs: e.NominalMs, Discriminator: e.Discriminator,
		JobVersion: e.JobVersion, State: e.State,
		Attempts: []*storagev1.Attempt{{
			Fencing: c.Fencing, Worker: c.Worker, EndedMs: tr.Tx.Meta.ClockMs, Outcome: c.Outcome, Error: bound.Clip(c.Error),
			Digest: digest,
		}},
	}
	tr.Tx.Put(keys.Late(tr.Executions.HistoryBucket(e), &id, c.Fencing), late)
	ev := tr.Events.Emit(storagev1.EventType_EVENT_TYPE_LATE_ATTEMPT, e)
	ev.Fencing, ev.Worker = c.Fencing, c.Worker
}

// retryAfter schedules the attempt that follows the failed attempt at, or makes e a dead
// letter if its retry policy allows no more. The caller has dropped the lease.
func (tr *Tracker) retryAfter(e *storagev1.Execution, at *storagev1.Attempt, delayMS int64) {
	until := tr.Tx.Stamp + max(delayMS, 0)
	switch {
	case e.Cleanup != nil:
		tr.retryCleanup(e, at, max(delayMS, 0))
	case at.Outcome == storagev1.Outcome_OUTCOME_FAILED_FINAL || spec.AttemptsSpent(e):
		tr.Starter.giveUp(e, at, at.Error)
	case spec.TooLateToRetry(e, until):
		tr.Starter.giveUp(e, at, spec.TooLateError(e, at.Error))
	default:
		e.Error = at.Error
		tr.Tx.Meta.RetriedTotal++
		tr.waitUntil(e, at, until, storagev1.EventType_EVENT_TYPE_RETRYING)
	}
}

// waitUntil schedules e's next attempt for UntilMS, or makes it ready now if that has
// passed.
func (tr *Tracker) waitUntil(e *storagev1.Execution, at *storagev1.Attempt, untilMS int64, event storagev1.EventType) {
	untilMS = tr.limitWait(e, at, untilMS)
	if untilMS <= tr.Tx.Stamp || tr.mustNotWait(e) {
		tr.Readmit(e, at, nil)
		return
	}
	at.State = storagev1.ExecutionState_EXECUTION_STATE_RETRYING
	tr.Executions.PutRetrying(e, untilMS, event)
}

// mustNotWait reports whether e has to be admitted now, in order to be cancelled or to begin its cleanup.
func (tr *Tracker) mustNotWait(e *storagev1.Execution) bool {
	if e.Cleanup != nil {
		return !tr.Executions.mayContinueCleanup(e)
	}
	return tr.Status.MustEnd(e)
}

// Readmit makes e ready for another attempt now, unless it must be cancelled.
func (tr *Tracker) Readmit(e *storagev1.Execution, at *storagev1.Attempt, d *Matcher) {
	at.State = storagev1.ExecutionState_EXECUTION_STATE_READY
	tr.Starter.beginCleanupIfCancelled(e)
	if tr.mustNotWait(e) {
		at.State = storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
	} else if e.Cleanup == nil && tr.Starter.isTooLate(e) && !tr.Status.MustHold(e) {
		at.State = storagev1.ExecutionState_EXECUTION_STATE_DEAD
	}
	tr.Starter.Admit(e, d)
}

// refuseResult returns a refusal if the result is too large. The attempt has then
// failed, and repeating the report gives the same refusal.
func refuseResult(c *storagev1.Completion) *result.Refusal {
	if len(c.Result) > bound.MaxResultBytes {
		return result.Invalid("result", "more than %d bytes: the attempt has failed", bound.MaxResultBytes)
	}
	return nil
}

func cancelledItem(outcome storagev1.Outcome) result.Item {
	item := result.Item{State: storagev1.ExecutionState_EXECUTION_STATE_CANCELLED}
	if outcome == storagev1.Outcome_OUTCOME_LATE {
		item.Refusal = result.Refuse(result.FailedPrecondition, "the execution was cancelled: the success is recorded, not applied")
	}
	return item
}

// completionDigest distinguishes a retried completion from a different one with the
// same token.
func completionDigest(c *storagev1.Completion, awaits []string) uint64 {
	var buf [256]byte
	b := append(append(buf[:0], "complete\x00"...), byte(c.Outcome))
	b = binary.BigEndian.AppendUint64(b, uint64(c.UntilMs))
	if c.HasRetryAfter {
		b = append(binary.BigEndian.AppendUint64(b, uint64(c.RetryAfterMs)), 1)
	}
	b = binary.BigEndian.AppendUint64(b, uint64(len(c.Error)))
	b = append(b, c.Error...)
	for _, name := range awaits {
		b = keys.AppendName(b, name)
	}
	if len(awaits) > 0 && c.AwaitsAll {
		b = append(b, 1)
	}
	d := xxhash.New()
	// A digest's Write never fails.
	_, _ = d.Write(b)
	_, _ = d.Write(c.Result)
	return d.Sum64()
}
