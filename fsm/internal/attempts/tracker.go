// Package attempts handles heartbeats, completions, timeouts and lost leases, and applies the retry
// policy. Its parts belong to one fsm.Machine and are not safe for concurrent use.
package attempts

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/result"
	"github.com/carillon-scheduler/carillon/fsm/internal/retry"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/timers"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// errorLeaseLost is the error of an execution whose last lease expired. It is stored
// in rows, so replicas of different versions must agree on it, and changing it needs a
// new level.
const errorLeaseLost = "lease lost"

// Tracker follows an attempt from its first heartbeat to its outcome.
type Tracker struct {
	tx         *txn.Tx
	timers     *timers.Index
	monitors   *jobstore.Monitors
	status     *jobstore.Status
	events     *events.Log
	executions *executions.Store
	starter    *executions.Starter
}

func NewTracker(
	tx *txn.Tx, timers *timers.Index, monitors *jobstore.Monitors, status *jobstore.Status, events *events.Log, executions *executions.Store,
	starter *executions.Starter,
) *Tracker {
	return &Tracker{tx, timers, monitors, status, events, executions, starter}
}

// leased returns the execution that is leased under a fencing number; nil when no lease with it is valid.
func (tr *Tracker) leased(fencing uint64, id *keys.Identity) *storagev1.Execution {
	key := keys.Leased(fencing)
	value, ok := tr.tx.Get(key)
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
	id, err := keys.ParseExecutionID(h.ExecutionId)
	switch {
	case err != nil:
		return result.Item{Refusal: result.Invalid("execution_id", "malformed")}
	case h.ExtendMs < 0 || h.ExtendMs > bound.MaxLeaseMS:
		return result.Item{Refusal: result.Invalid("extend", "out of range")}
	case len(h.Progress) > bound.MaxProgressBytes:
		return result.Item{Refusal: result.Invalid("progress", "more than %d bytes", bound.MaxProgressBytes)}
	}
	e := tr.leased(h.Fencing, &id)
	if e == nil {
		return tr.heartbeatStale(h, &id)
	}
	if tr.status.Superseded(e) || tr.status.OutlivedJob(e) {
		tr.executions.Cancel(keys.Leased(h.Fencing), e, "")
	}
	if h.ExtendMs != 0 {
		e.LeaseLengthMs = h.ExtendMs
	}
	e.DeadlineMs = tr.renewedDeadline(e)
	if h.HasProgress {
		e.Progress = h.Progress
	}
	tr.executions.PutLease(e)
	return result.Item{DeadlineMS: e.DeadlineMs, CancelRequested: e.CancelRequested, State: e.State}
}

// heartbeatStale refuses a heartbeat with an invalid token. Each one is recorded as an
// event, which shows when a frozen worker woke up, but is not worth the lookup that a
// row would need. A token that was never granted gets no event.
func (tr *Tracker) heartbeatStale(h *storagev1.Heartbeat, id *keys.Identity) result.Item {
	tr.tx.Meta.StaleTotal++
	if h.Fencing != 0 && h.Fencing <= tr.tx.Meta.Fencing {
		ev := tr.events.Add(storagev1.EventType_EVENT_TYPE_LATE_ATTEMPT, id.Tenant, id.JobID, id.Incarnation, 0)
		ev.Kind, ev.NominalMs, ev.Discriminator, ev.Fencing = id.Kind, id.NominalMS, id.Discriminator, h.Fencing
	}
	return result.Item{Refusal: result.Refuse(result.FailedPrecondition, "the lease has ended; stop working on this execution")}
}

// FireLeaseEnd checks the leases granted by one entry. It ends the expired ones as lost
// or timed out, and reschedules the timer for the rest.
func (tr *Tracker) FireLeaseEnd(t *timers.Due, d *executions.Matcher) {
	last, ok := rows.DecodeU64(t.Value)
	if !ok {
		panic(keys.Corrupt(t.Key))
	}
	tr.tx.Delete(t.Key)
	left := bound.MaxBatch - tr.tx.Work
	var expired []*storagev1.Execution
	var firstLive, lastLive, cut uint64
	var nextMS int64
	tr.tx.Scan(keys.Leased(t.First), keys.Leased(last+1), func(key, value []byte) bool {
		if left == 0 {
			cut, _ = rows.DecodeU64(key[1:])
			return false
		}
		left--
		tr.tx.Work++
		e := rows.DecodeExecution(key, bytes.Clone(value))
		end, _ := tr.attemptEnd(e)
		if tr.tx.Stamp >= end {
			expired = append(expired, e)
			return true
		}
		if firstLive == 0 {
			firstLive, nextMS = e.Fencing, end
		}
		lastLive, nextMS = e.Fencing, min(nextMS, end)
		return true
	})
	tr.tx.Work++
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
		tr.timers.Put(t.AtMS, keys.LeaseTimer(t.AtMS, cut), t.Value, keys.TimerLeaseEnd, "")
	}
	if firstLive != 0 {
		nextMS = max(nextMS, tr.tx.Stamp+bound.LeaseEndGrainMS)
		tr.timers.Put(nextMS, keys.LeaseTimer(nextMS, firstLive), rows.EncodeU64(lastLive), keys.TimerLeaseEnd, "")
	}
}

// leaseEnd returns when a lease expires. A server outage must never expire the lease
// of a live worker, so every lease gets its full duration again after a leader change
// or a stall of the leader.
func (tr *Tracker) leaseEnd(e *storagev1.Execution) int64 {
	return max(e.DeadlineMs, max(tr.tx.Meta.LeaderSinceMs, tr.tx.ResumedMS)+e.LeaseLengthMs)
}

// lose ends an expired lease. The attempt counts, and the next one is ready
// immediately, except as retry.LastChanceDelay describes.
func (tr *Tracker) lose(e *storagev1.Execution, d *executions.Matcher) {
	tr.tx.Meta.LostTotal++
	tr.events.Emit(storagev1.EventType_EVENT_TYPE_LOST, e)
	at := tr.Record(e, storagev1.Outcome_OUTCOME_LOST, "", 0)
	cancelled, delay := e.CancelRequested, retry.LastChanceDelay(e)
	tr.executions.DropLease(e)
	switch {
	case cancelled:
		at.State = storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
		tr.executions.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
	case retry.IsPoisoned(e):
		tr.giveUp(e, at, retry.PoisonedError(e))
	case retry.BudgetSpent(e):
		tr.giveUp(e, at, errorLeaseLost)
	case retry.TooLate(e, tr.tx.Stamp+delay):
		tr.giveUp(e, at, retry.TooLateError(e, errorLeaseLost))
	default:
		tr.tx.Meta.RetriedTotal++
		if delay > 0 {
			tr.waitUntil(e, at, tr.tx.Stamp+delay, storagev1.EventType_EVENT_TYPE_RETRYING)
			return
		}
		tr.Readmit(e, at, d)
	}
}

// Record appends how e's delivery ended, and clears its attempt deadline. The
// first and last attempts are kept; the total is exact.
func (tr *Tracker) Record(e *storagev1.Execution, outcome storagev1.Outcome, message string, digest uint64) *storagev1.Attempt {
	at := &storagev1.Attempt{
		Number: e.Attempt, Fencing: e.Fencing, Worker: e.Worker, StartedMs: e.LeasedMs, EndedMs: tr.tx.Meta.ClockMs,
		Outcome: outcome, Error: message, Digest: digest,
	}
	if len(e.Attempts) >= bound.MaxKeptAttempts {
		e.Attempts = append(e.Attempts[:bound.MaxKeptAttempts/2], e.Attempts[bound.MaxKeptAttempts/2+1:]...)
	}
	e.Attempts = append(e.Attempts, at)
	e.AttemptsTotal++
	tr.executions.Report(e, result.Activity{Kind: result.AttemptEnded, Outcome: outcome, MS: at.EndedMs - at.StartedMs})
	e.AttemptDeadlineMs = 0
	return at
}
