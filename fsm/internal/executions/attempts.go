package executions

import (
	"bytes"
	"cmp"
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/runs"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Tracker follows an attempt from its first heartbeat to its outcome.
type Tracker struct {
	Tx         *txn.Tx
	Timers     *txn.Timers
	Monitors   *jobstore.Monitors
	Status     *jobstore.Status
	Events     *events.Log
	Executions *Store
	Starter    *Starter
	Logs       *Logs
	Runs       *runs.Table
}

// Leased returns the execution that is leased under a fencing number; nil when no lease with it is valid.
func (tr *Tracker) Leased(fencing uint64, id *keys.Identity) *storagev1.Execution {
	key := keys.Leased(fencing)
	value, ok := tr.Tx.Get(key)
	if !ok {
		return nil
	}
	if e := rows.DecodeExecution(key, value); keys.IdentityOf(e) == *id {
		return e
	}
	return nil
}

// Heartbeat renews a lease. It changes only the row's deadline; the lease-end timer
// reschedules itself when it fires.
func (tr *Tracker) Heartbeat(h *storagev1.Heartbeat) result.Item {
	id, err := tr.Tx.ParseExecutionID(h.ExecutionId)
	switch {
	case err != nil:
		return result.Item{Refusal: result.Invalid("execution_id", "malformed")}
	case h.ExtendMs < 0 || h.ExtendMs > bound.MaxLeaseMS:
		return result.Item{Refusal: result.Invalid("extend", "out of range")}
	case len(h.Progress) > bound.MaxProgressBytes:
		return result.Item{Refusal: result.Invalid("progress", "more than %d bytes", bound.MaxProgressBytes)}
	}
	e := tr.Leased(h.Fencing, &id)
	if e == nil {
		return tr.heartbeatStale(h, &id)
	}
	mayRenew := tr.Runs.MayRenew(e) // the heartbeat that delivers a request to stop always does
	if e.Cleanup != nil || tr.Status.Superseded(e) || tr.Status.OutlivedJob(e) || tr.Runs.HasStopped(e) {
		tr.Executions.Cancel(keys.Leased(h.Fencing), e, tr.Runs.StopReason(e)) // this stops a cleanup only if it may not continue
	} else if reason := tr.Executions.Journals.OrphanReason(e); reason != "" {
		tr.Executions.Cancel(keys.Leased(h.Fencing), e, reason)
	}
	if h.ExtendMs != 0 {
		e.LeaseLengthMs = h.ExtendMs
	}
	if h.WorkerEnforcesTimeout && e.AttemptDeadlineMs != 0 && tr.Tx.Meta.Level >= bound.WorkerTimeoutLevel {
		e.WorkerEnforcesTimeout = true
	}
	if mayRenew {
		e.DeadlineMs = tr.renewedDeadline(e)
	}
	if e.DeadlineMs > tr.Tx.Stamp {
		e.GraceStartMs = 0
	}
	if h.HasProgress {
		e.Progress = h.Progress
	}
	tr.Logs.addLive(e, h.Logs)
	tr.Executions.PutLease(e)
	return result.Item{DeadlineMS: e.DeadlineMs, CancelRequested: e.CancelRequested, State: e.State}
}

// heartbeatStale refuses a heartbeat with an invalid token. Each one is recorded as an
// event, which shows when a frozen worker woke up, but is not worth the lookup that a
// row would need. A token that was never granted gets no event.
func (tr *Tracker) heartbeatStale(h *storagev1.Heartbeat, id *keys.Identity) result.Item {
	refusal := result.Refuse(result.FailedPrecondition, "the lease has ended; stop working on this execution")
	if len(h.Logs) > 0 && tr.Tx.Meta.Level >= bound.AttemptLogLevel {
		return result.Item{Refusal: refusal} // a healthy attempt's completion can overtake its last lines
	}
	tr.Tx.Meta.StaleTotal++
	if h.Fencing != 0 && h.Fencing <= tr.Tx.Meta.Fencing {
		ev := tr.Events.Add(storagev1.EventType_EVENT_TYPE_LATE_ATTEMPT, id.Tenant, id.JobID, id.Incarnation, 0)
		ev.Kind, ev.NominalMs, ev.Discriminator, ev.Fencing = id.Kind, id.NominalMS, id.Discriminator, h.Fencing
	}
	return result.Item{Refusal: refusal}
}

// FireLeaseEnd checks the leases granted by one entry. It ends the expired ones as lost
// or timed out, and reschedules the timer for the rest.
func (tr *Tracker) FireLeaseEnd(t *txn.DueTimer, d *Matcher) {
	last, ok := rows.DecodeU64(t.Value)
	if !ok {
		panic(keys.Corrupt(t.Key))
	}
	tr.Tx.Delete(t.Key)
	left := bound.MaxBatch - tr.Tx.Work
	var expired, overdue []*storagev1.Execution
	var firstLive, lastLive, cut uint64
	var nextMS int64
	tr.Tx.Scan(keys.Leased(t.First), keys.Leased(last+1), func(key, value []byte) bool {
		if left == 0 {
			cut, _ = rows.DecodeU64(key[1:])
			return false
		}
		left--
		tr.Tx.Work++
		e := rows.DecodeExecution(key, bytes.Clone(value))
		end, _ := tr.attemptEnd(e)
		if tr.Tx.Stamp >= end {
			expired = append(expired, e)
			return true
		}
		if tr.needsGraceStart(e) {
			overdue = append(overdue, e)
		}
		checkMS := tr.nextCheck(e, end)
		if firstLive == 0 {
			firstLive, nextMS = e.Fencing, checkMS
		}
		lastLive, nextMS = e.Fencing, min(nextMS, checkMS)
		return true
	})
	tr.Tx.Work++
	for _, e := range overdue { // first, because the end of an attempt can change the rows of other leases
		tr.storeGraceStart(e)
	}
	for _, e := range expired {
		if _, timedOut := tr.attemptEnd(e); timedOut {
			tr.timeOut(e)
		} else {
			tr.lose(e, d)
		}
	}
	if cut != 0 {
		// Leave the remaining leases to the next advance, with a timer that is already
		// due.
		tr.Timers.Put(t.AtMS, keys.LeaseTimer(t.AtMS, cut), t.Value, keys.TimerLeaseEnd, "")
	}
	if firstLive != 0 {
		nextMS = max(nextMS, tr.Tx.Stamp+bound.LeaseEndGrainMS)
		tr.Timers.Put(nextMS, keys.LeaseTimer(nextMS, firstLive), rows.EncodeU64(lastLive), keys.TimerLeaseEnd, "")
	}
}

// lose ends an expired lease. The attempt counts unless it was prefetched, and the next one is ready
// immediately, except as spec.LastChanceDelay describes.
func (tr *Tracker) lose(e *storagev1.Execution, d *Matcher) {
	tr.Tx.Meta.LostTotal++
	tr.Events.Emit(storagev1.EventType_EVENT_TYPE_LOST, e)
	at := tr.endAttempt(e, storagev1.Outcome_OUTCOME_LOST, "", 0)
	if e.Prefetched { // this uses an attempt number, because the work may have started
		at.Prefetched, e.BudgetStartedMs = true, 0
		e.BudgetBase++
	}
	cancelled, delay := e.CancelRequested, spec.LastChanceDelay(e)
	tr.Executions.DropLease(e)
	switch {
	case cancelled:
		at.State = storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
		tr.Executions.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
	case e.Cleanup != nil:
		tr.retryCleanup(e, at, delay)
	case e.Template.GetAtMostOnce():
		tr.Starter.giveUp(e, at, spec.AtMostOnceError(filters.ErrorLeaseLost))
	case spec.IsPoisoned(e):
		tr.Starter.giveUp(e, at, spec.PoisonedError(e))
	case spec.AttemptsSpent(e):
		tr.Starter.giveUp(e, at, filters.ErrorLeaseLost)
	case spec.TooLateToRetry(e, tr.Tx.Stamp+delay):
		tr.Starter.giveUp(e, at, spec.TooLateError(e, filters.ErrorLeaseLost))
	default:
		tr.Tx.Meta.RetriedTotal++
		if delay > 0 {
			tr.waitUntil(e, at, tr.Tx.Stamp+delay, storagev1.EventType_EVENT_TYPE_RETRYING)
			return
		}
		tr.Readmit(e, at, d)
	}
}

// endAttempt is Record for an attempt that ran here, and so counts in the figures per task. The lease in a backup does not.
func (tr *Tracker) endAttempt(e *storagev1.Execution, outcome storagev1.Outcome, message string, digest uint64) *storagev1.Attempt {
	dueMS := rows.DueMS(e)
	at := tr.Record(e, outcome, message, digest)
	tr.Events.NoteAttemptEnded(e, at, dueMS)
	return at
}

// Record appends how e's delivery ended, and clears its attempt deadline. The
// first and last attempts are kept; the total is exact.
func (tr *Tracker) Record(e *storagev1.Execution, outcome storagev1.Outcome, message string, digest uint64) *storagev1.Attempt {
	at := &storagev1.Attempt{
		Number: e.Attempt, Fencing: e.Fencing, Worker: e.Worker, StartedMs: e.LeasedMs, EndedMs: tr.Tx.Meta.ClockMs,
		Outcome: outcome, Error: message, Digest: digest,
	}
	if len(e.Attempts) >= bound.MaxKeptAttempts {
		e.Attempts = append(e.Attempts[:bound.MaxKeptAttempts/2], e.Attempts[bound.MaxKeptAttempts/2+1:]...)
	}
	e.Attempts = append(e.Attempts, at)
	e.AttemptsTotal++
	tr.Executions.Report(e, result.Activity{Kind: result.AttemptEnded, Outcome: outcome, MS: at.EndedMs - at.StartedMs})
	e.AttemptDeadlineMs, e.WorkerEnforcesTimeout = 0, false
	return at
}

// An attempt timeout needs no timer of its own. It caps the lease's deadline, so the
// lease-end timer fires in time and FireLeaseEnd decides which of the two limits came
// first. As with a lease, a result that arrives before the timer has fired is accepted.
//
// A worker that runs processes can kill them, but that takes time. If it enforces the
// timeout itself, the lease is not capped, and the attempt ends with its report or its lease.

// timeoutGraceMS is the longest time after a server outage for which an attempt is not
// timed out, so that a worker that finished during the outage can report its result.
const timeoutGraceMS = 10_000

// maxStopMS is for how long after the timeout a worker that enforces it can renew its lease. Some
// programs cannot be killed, and their attempts must end all the same.
const maxStopMS = bound.HourMS

// ErrorTimedOut begins the error of an attempt that timed out. A worker that enforces
// the timeout itself begins its error with the same words. Like filters.ErrorLeaseLost, it is
// stored in rows and must not change.
const ErrorTimedOut = "attempt timed out"

// timeoutAt returns when the attempt of e, which must have an attempt deadline, times
// out. That is the deadline, unless a leader change or a stall during the attempt has
// started a grace period that ends later.
func (tr *Tracker) timeoutAt(e *storagev1.Execution) int64 {
	if e.WorkerEnforcesTimeout {
		return max(e.AttemptDeadlineMs, tr.leaseEnd(e))
	}
	if e.DeadlineMs > e.AttemptDeadlineMs {
		return e.DeadlineMs // see renewedDeadline
	}
	resumed := tr.graceStart(e)
	if resumed > e.LeasedMs {
		return max(e.AttemptDeadlineMs, resumed+min(e.LeaseLengthMs, timeoutGraceMS))
	}
	return e.AttemptDeadlineMs
}

// renewedDeadline returns the deadline of e's lease after a heartbeat.
//
// A heartbeat during a grace period shows that the worker can reach the server again.
// The end of that period is then stored as the lease's deadline and becomes final, so
// that a series of outages cannot keep a hanging attempt alive.
func (tr *Tracker) renewedDeadline(e *storagev1.Execution) int64 {
	deadline := max(e.DeadlineMs, tr.Tx.Stamp+e.LeaseLengthMs)
	switch {
	case e.WorkerEnforcesTimeout && tr.Tx.Stamp > e.AttemptDeadlineMs+maxStopMS:
		return e.DeadlineMs
	case e.AttemptDeadlineMs == 0, e.WorkerEnforcesTimeout:
		return deadline
	case tr.Tx.Stamp < e.AttemptDeadlineMs:
		return max(e.DeadlineMs, min(deadline, e.AttemptDeadlineMs))
	default:
		return tr.timeoutAt(e)
	}
}

// attemptEnd returns when e's attempt ends without a report, and whether it has then
// timed out rather than lost its lease. A prefetched attempt may never have started, so only its worker can say that it has timed out.
func (tr *Tracker) attemptEnd(e *storagev1.Execution) (atMS int64, timedOut bool) {
	end := tr.leaseEnd(e)
	if e.AttemptDeadlineMs == 0 || end < e.AttemptDeadlineMs {
		return end, false
	}
	return tr.timeoutAt(e), !e.Prefetched
}

// timeOut ends an attempt that has reached its time limit. The retry policy applies as
// after a failure.
func (tr *Tracker) timeOut(e *storagev1.Execution) {
	message := timeoutError(e, "")
	tr.countTimeout(e)
	at := tr.endAttempt(e, storagev1.Outcome_OUTCOME_TIMED_OUT, message, 0)
	cancelled := e.CancelRequested
	tr.Executions.DropLease(e)
	if cancelled {
		at.State = storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
		tr.Executions.PutEnded(e, at.State)
		return
	}
	tr.retryAfter(e, at, spec.BackoffMS(e))
}

func (tr *Tracker) countTimeout(e *storagev1.Execution) {
	tr.Tx.Meta.TimedOutTotal++
	tr.Events.Emit(storagev1.EventType_EVENT_TYPE_TIMED_OUT, e)
}

// reportsTimeout reports whether a worker's failure is the result of the attempt
// timeout. Such a report races with the lease-end timer, and the outcome must not
// depend on which is first.
func (tr *Tracker) reportsTimeout(e *storagev1.Execution, c *storagev1.Completion) bool {
	return e.AttemptDeadlineMs != 0 && c.Outcome == storagev1.Outcome_OUTCOME_FAILED &&
		(tr.Tx.Stamp >= tr.timeoutAt(e) || strings.HasPrefix(c.Error, ErrorTimedOut))
}

// confirmsTimeout reports whether c is a worker's report of a timeout that the timer has
// already recorded in at. It says nothing new, so it is accepted rather than recorded as
// late.
func confirmsTimeout(at *storagev1.Attempt, c *storagev1.Completion) bool {
	return at.Outcome == storagev1.Outcome_OUTCOME_TIMED_OUT && at.Digest == 0 &&
		c.Outcome == storagev1.Outcome_OUTCOME_FAILED && strings.HasPrefix(c.Error, ErrorTimedOut)
}

// timeoutError returns the error of e's attempt, which has timed out, followed by the
// details in its worker's error, if any.
func timeoutError(e *storagev1.Execution, reported string) string {
	limit := cmp.Or(e.Template.GetAttemptTimeoutMs(), max(e.AttemptDeadlineMs-spec.PrefetchWaitMS(e)-e.LeasedMs, 0))
	message := fmt.Sprintf("%s after %s", ErrorTimedOut, spec.DurationText(limit))
	if detail := strings.TrimLeft(strings.TrimPrefix(reported, ErrorTimedOut), ": "); detail != "" {
		message += ": " + detail
	}
	return bound.Clip(message)
}
