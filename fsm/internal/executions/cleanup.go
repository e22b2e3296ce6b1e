package executions

import (
	"bytes"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// If its job has a cleanup timeout, a cancelled execution does not end at once. It gets a Cleanup, and its journal gets the entry that
// notifies the handler. It is then leased, suspended and retried as before, and further cancellations change nothing. It ends as
// cancelled when its handler ends, at the deadline, when a cancellation skips the cleanup, or when its job is deleted.
//
// The texts in this file are stored, so changing them needs a new level.

// minCleanupRetryMS is the least delay for the retries of a cleanup that exceed the retry policy's attempts. A policy with one attempt
// may have no backoff at all.
const minCleanupRetryMS = 1000

// canBeginCleanup reports whether cancelling e, which is unfinished, would begin a cleanup.
func (s *Store) canBeginCleanup(e *storagev1.Execution) bool {
	if e.Template.GetCleanupTimeoutMs() == 0 || e.Cleanup != nil || e.CancelRequested || e.FirstStartedMs == 0 {
		return false
	}
	// A leased handler may be in its first step, whose effect it must be able to undo. That does not go for a workflow's step, which
	// has inherited the timeout and may well be a program or a webhook.
	mayBeInFirstStep := e.Fencing != 0 && !rows.IsStep(e)
	return (e.HasJournal || mayBeInFirstStep) && s.isCleanupAllowed(e) && !s.Journals.Open(e).IsLost(e)
}

// isCleanupAllowed is false if e's run has skipped its cleanup, or if e's job has been deleted, and with it the payload.
func (s *Store) isCleanupAllowed(e *storagev1.Execution) bool {
	return !s.Status.OutlivedJob(e) && s.Status.JobOf(e) != nil && !s.Runs.SkipsCleanup(e)
}

// mayContinueCleanup reports whether e has begun a cleanup and may go on with it.
func (s *Store) mayContinueCleanup(e *storagev1.Execution) bool {
	return e.Cleanup != nil && !e.CancelRequested && s.Tx.Stamp < e.Cleanup.DeadlineMs && s.isCleanupAllowed(e)
}

// beginCleanup notifies e's handler of the cancellation, and starts its backoff again. The caller stores e.
func (s *Store) beginCleanup(e *storagev1.Execution, reason string) {
	e.Cleanup = &storagev1.Cleanup{DeadlineMs: s.Tx.Stamp + e.Template.CleanupTimeoutMs, Reason: reason, Fencing: e.Fencing}
	s.Journals.AddCancellation(e)
	e.HasJournal, e.Error, e.BudgetBase = true, reason, e.Attempt
	if e.Fencing != 0 {
		e.BudgetBase--
	}
	s.Events.Emit(storagev1.EventType_EVENT_TYPE_CANCEL_REQUESTED, e)
}

// beginCleanupAt is beginCleanup for the execution at key, which it stores. It ends a suspension or a backoff by moving the timer, so
// that a cancellation never starts an execution while its caller holds copies of rows.
func (s *Store) beginCleanupAt(key []byte, e *storagev1.Execution, reason string) {
	s.beginCleanup(e, reason)
	switch {
	case key[0] == keys.KindTimer && e.ReadyMs > s.Tx.Stamp:
		s.DropRetrying(key, e)
		s.Timers.Drop(key)
		s.writeRetrying(e, s.Tx.Stamp)
		return
	case key[0] == keys.KindReady:
		s.armDeadline(e, e.Cleanup.DeadlineMs, bytes.Clone(key))
	case key[0] == keys.KindHeld:
		s.armStartDeadline(e)
	}
	s.Tx.RewriteExecution(key, e)
}

// isCleanupOverdue reports whether e is cleaning up and has reached the deadline.
func (s *Store) isCleanupOverdue(e *storagev1.Execution) bool {
	return e.Cleanup != nil && s.Tx.Stamp >= e.Cleanup.DeadlineMs
}

// beginCleanupIfCancelled begins the cleanup of an execution that is about to start, if a task, its run, its parent or a successor
// cancels it.
func (s *Starter) beginCleanupIfCancelled(e *storagev1.Execution) {
	if !s.Executions.canBeginCleanup(e) {
		return
	}
	if task := s.Tasks.CountCancelled(e); task != nil {
		s.Executions.beginCleanup(e, task.Reason)
	} else if successor := s.Status.Successor(e); successor != "" {
		s.Executions.beginCleanup(e, s.Executions.NoteReplaced(e, successor))
	} else if s.Status.MustEnd(e) {
		s.Executions.beginCleanup(e, s.Status.EndReason(e))
	}
}

// mayStartCleanup is mayStart for an execution that is cleaning up.
func (s *Starter) mayStartCleanup(e *storagev1.Execution) bool {
	switch {
	case !s.Executions.mayContinueCleanup(e), e.Template.GetSequence() != nil && s.Tasks.IsDeleting(e):
		s.Executions.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
		return false
	case s.Status.MustHold(e):
		s.hold(e)
		return false
	}
	spec.PrepareRetry(e, s.Settings.Retry(e.Template, s.Tx.Meta.Level))
	return true
}

// retryCleanup follows the attempt at, which has failed or lost its lease while e was cleaning up. The deadline takes the place of the
// retry policy's limits. The caller has dropped the lease.
func (tr *Tracker) retryCleanup(e *storagev1.Execution, at *storagev1.Attempt, delayMS int64) {
	// If the handler has recorded nothing, its first step may have had an effect all the same. But it may also not use durable steps at
	// all, so it gets no more than the policy's attempts.
	j := tr.Executions.Journals.Open(e)
	isSpent := spec.AttemptsSpent(e) && j.Entries <= 1 && len(j.Cancellation().GetInterrupted()) == 0
	e.Cleanup.Finished = at.Outcome == storagev1.Outcome_OUTCOME_FAILED_FINAL
	if e.Cleanup.Finished || isSpent || spec.IsPoisoned(e) || e.Template.GetAtMostOnce() {
		at.State = storagev1.ExecutionState_EXECUTION_STATE_CANCELLED
		tr.Executions.PutEnded(e, at.State)
		return
	}
	if spec.AttemptsSpent(e) {
		delayMS = max(delayMS, minCleanupRetryMS)
	}
	e.Error = at.Error
	tr.Tx.Meta.RetriedTotal++
	tr.waitUntil(e, at, tr.Tx.Stamp+delayMS, storagev1.EventType_EVENT_TYPE_RETRYING)
}

// limitWait returns when e's next attempt is due if it asks to wait until untilMS after the attempt at. A cleanup never waits beyond its
// deadline. It does not wait at all after the attempt during which it began, whose handler may not have seen the cancellation.
func (tr *Tracker) limitWait(e *storagev1.Execution, at *storagev1.Attempt, untilMS int64) int64 {
	switch {
	case e.Cleanup == nil:
		return untilMS
	case e.Cleanup.Fencing == at.Fencing:
		return tr.Tx.Stamp
	default:
		return min(untilMS, e.Cleanup.DeadlineMs)
	}
}

// cleanupError returns the error with which an execution ends after a cleanup.
func cleanupError(e *storagev1.Execution) string {
	if e.Cleanup.Finished {
		return e.Cleanup.Reason
	}
	return bound.Clip(strings.TrimPrefix(e.Cleanup.Reason+"; its cleanup did not finish", "; "))
}
