package runs

import (
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A run that is cancelled or times out stops in up to three stages: its ordinary steps are cancelled, its cleanup steps run, and it
// ends with its last lease. The texts in this file are stored, so changing them needs a new level.

// stopGraceMS is for how long a step can still renew its lease after a timeout or a skipped cleanup. Otherwise a handler that ignores
// the request to stop could keep the run from ever ending.
const stopGraceMS = bound.MinuteMS

// minCleanupMS is the least time for the cleanup of a run that has timed out, which first has to wait for leases to end.
const minCleanupMS = 5 * bound.MinuteMS

// Stop keeps the run e from starting anything further, and has its live items cancelled. Until e has ended, that excludes its cleanup
// steps, provided that a worker has had a step to clean up after.
func (t *Table) Stop(e *storagev1.Execution) {
	run := t.own(e)
	if run == nil {
		return
	}
	isRunning := e.State == storagev1.ExecutionState_EXECUTION_STATE_RUNNING
	if !run.Stopped {
		run.Stopped, run.CleaningUp = true, isRunning && run.Delivered && slices.ContainsFunc(e.Template.Steps, spec.IsCleanup)
		t.MarkChanged(run)
		if e.CancelRequested || rows.HasLiveItems(run.Run) {
			t.Wake(run)
		}
	}
	if e.CancelRequested {
		t.scanForAbandoned(run)
	}
	if !isRunning {
		t.stopCleanup(run)
		t.stopHandlerCleanup(run, e)
		t.setDeadline(run, 0)
	}
}

// SkipCleanup has the cleanup steps of the stopped run e cancelled too, and the handlers that are cleaning up. Repeating it changes
// nothing.
func (t *Table) SkipCleanup(e *storagev1.Execution) {
	run := t.own(e)
	if run == nil {
		return
	}
	if run.CleaningUp || run.RenewUntilMs == 0 {
		run.RenewUntilMs = t.Tx.Stamp + stopGraceMS
		t.MarkChanged(run)
		t.stopCleanup(run)
	}
	t.stopHandlerCleanup(run, e)
}

// stopHandlerCleanup has the live items of the run e cancelled again, this time without their cleanup timeout.
func (t *Table) stopHandlerCleanup(run *Run, e *storagev1.Execution) {
	if e.Template.GetCleanupTimeoutMs() == 0 || run.SkipsCleanup || !rows.HasLiveItems(run.Run) {
		return
	}
	run.SkipsCleanup = true
	for _, p := range run.Steps {
		p.CancelFrom = 0
	}
	t.Wake(run)
}

// SkipsCleanup reports whether e is a step whose handler may not clean up, because its run forbids that or no longer waits for it.
func (t *Table) SkipsCleanup(e *storagev1.Execution) bool {
	if !rows.IsStep(e) {
		return false
	}
	run := t.ofStep(e)
	if run == nil || run.SkipsCleanup {
		return true
	}
	p, _ := rows.ProgressOf(run, new(keys.IdentityOf(e)))
	return p == nil
}

// AbandonCleanup ends the cleanup of the stopped run e, whose job has been deleted.
func (t *Table) AbandonCleanup(e *storagev1.Execution) {
	if run := t.own(e); run != nil && t.Tx.Meta.Level >= bound.CleanupLevel {
		t.stopCleanup(run)
	}
}

func (t *Table) stopCleanup(run *Run) {
	if run.CleaningUp {
		run.CleaningUp = false
		t.Wake(run)
	}
}

// startTimeout gives a run the time limit of its definition, counted from fromMS.
func (t *Table) startTimeout(run *Run, definition *storagev1.Template, fromMS int64) {
	run.TimedOut, run.RenewUntilMs = false, 0
	if definition.RunTimeoutMs > 0 {
		t.setDeadline(run, fromMS+definition.RunTimeoutMs)
	} else {
		t.setDeadline(run, 0)
	}
}

// TimeOut stops a run whose deadline has passed, and gives its cleanup as much time again. At that second deadline, it stops the
// cleanup. e is the run's execution.
func (t *Table) TimeOut(run *Run, e *storagev1.Execution) {
	if run.TimedOut {
		t.SkipCleanup(e)
	} else {
		run.TimedOut, run.RenewUntilMs = true, t.Tx.Stamp+stopGraceMS
		t.Stop(e)
	}
	t.setDeadline(run, 0)
	if run.CleaningUp {
		t.setDeadline(run, t.Tx.Stamp+max(e.Template.RunTimeoutMs, minCleanupMS))
	}
	t.Wake(run)
}

// setDeadline moves the timer of a run's deadline, or removes it if atMS is 0.
func (t *Table) setDeadline(run *Run, atMS int64) {
	if run.DeadlineMs == atMS {
		return
	}
	if run.DeadlineMs != 0 && run.DeadlineMs != run.WakeMs { // at the same time, they share a timer
		t.Wakes.DropTimer(run.ID, run.DeadlineMs)
	}
	if run.DeadlineMs = atMS; atMS != 0 {
		t.Wakes.SetTimerAt(run.ID, atMS)
	}
	t.MarkChanged(run)
}

// HasStopped reports whether e is a step that must be cancelled, because its run has stopped or no longer waits for it.
func (t *Table) HasStopped(e *storagev1.Execution) bool {
	if !rows.IsStep(e) {
		return false
	}
	id := keys.IdentityOf(e)
	run := t.Get(id)
	if run == nil || run.Stopped && !(run.CleaningUp && e.CleansUp) {
		return true
	}
	p, _ := rows.ProgressOf(run.Run, &id)
	return p == nil
}

// StopReason returns the reason for cancelling e if it is a step of a run that has timed out, and otherwise "".
func (t *Table) StopReason(e *storagev1.Execution) string {
	if t.ofStep(e).GetTimedOut() {
		return "the run timed out"
	}
	return ""
}

// MayRenew reports whether a heartbeat extends the lease of e. See stopGraceMS.
func (t *Table) MayRenew(e *storagev1.Execution) bool {
	untilMS := t.ofStep(e).GetRenewUntilMs()
	return untilMS == 0 || t.Tx.Stamp < untilMS || !e.CancelRequested
}

// ofStep returns the progress of the run that e is a step of, or nil.
func (t *Table) ofStep(e *storagev1.Execution) *storagev1.Run {
	if rows.IsStep(e) {
		if run := t.Get(keys.IdentityOf(e)); run != nil {
			return run.Run
		}
	}
	return nil
}

// NoteFailedCleanup adds the cleanup steps that failed or did not finish to the error of the stopped run e, which is about to end.
func (t *Table) NoteFailedCleanup(e *storagev1.Execution) {
	run := t.own(e)
	if run == nil || !run.Delivered || t.IsLost(e) {
		return
	}
	for i, p := range run.Steps {
		if !spec.IsCleanup(e.Template.Steps[i]) {
			continue
		}
		text := "cleanup step " + p.Name + " did not finish"
		if p.State == storagev1.StepState_STEP_STATE_FAILED {
			text = strings.TrimSuffix("cleanup step "+p.Name+" failed: "+p.Error, ": ")
		} else if rows.IsStepFinished(p) || rows.HaveAllSucceeded(p) {
			continue
		}
		e.Error = bound.Clip(strings.TrimPrefix(e.Error+"; "+text, "; "))
	}
}
