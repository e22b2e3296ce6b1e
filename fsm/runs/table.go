// Package runs stores the progress of workflow runs, and the executions of their steps that have ended. It also keeps sequences in order.
// Package executions reports to it, and package workflows decides what starts next. A Table belongs to one fsm.Machine and is not safe for
// concurrent use.
//
// A run consists of its own execution, whose template has the definition, one row with the progress of all steps, and one execution
// for each item that has started. Those are ready, leased and retried like any other, but end in step rows instead of the history or
// the dead letters. The step rows and the progress are removed when the run's own execution is.
//
// The package is not stable: any release may change it.
package runs

import (
	"slices"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// maxItemErrorBytes limits the error that a step keeps of its first failed item.
const maxItemErrorBytes = 512

// Table reads and writes the rows of runs. Many items can end in one entry, so it keeps a run's progress decoded until Save.
// Its methods do nothing for an execution that is not part of a workflow.
type Table struct {
	Tx     *txn.Tx
	Expiry *txn.Expiry
	Wakes  *txn.Wakes

	loaded  map[keys.Identity]*Run
	changed []*Run
}

// Run is the progress of a run during one entry.
type Run struct {
	*storagev1.Run
	// ID is its keys.RunIdentity.
	ID        keys.Identity
	isChanged bool
}

// Get returns the run that id names or is a step of, or nil if it has not begun or has been removed.
func (t *Table) Get(id keys.Identity) *Run {
	id = keys.RunIdentity(id)
	if run := t.loaded[id]; run != nil {
		return run
	}
	if stored := rows.ReadRun(t.Tx, &id); stored != nil {
		return t.keep(id, stored)
	}
	return nil
}

func (t *Table) keep(id keys.Identity, stored *storagev1.Run) *Run {
	if t.loaded == nil {
		t.loaded = map[keys.Identity]*Run{}
	}
	t.loaded[id] = &Run{Run: stored, ID: id}
	return t.loaded[id]
}

// own returns the progress of e, if that is a run that has begun.
func (t *Table) own(e *storagev1.Execution) *Run {
	if !rows.IsRun(e) {
		return nil
	}
	return t.Get(keys.IdentityOf(e))
}

// IsLost reports whether e is a run that has begun, but has an invalid graph, or progress that is missing or does not fit its
// definition. Only damage causes that.
func (t *Table) IsLost(e *storagev1.Execution) bool {
	if !rows.IsRun(e) || e.FirstStartedMs == 0 {
		return false
	}
	run := t.own(e)
	return run == nil || len(run.Steps) != len(e.Template.Steps) || spec.GraphOf(e.Template.Steps) == nil
}

// MarkChanged makes Save write run.
func (t *Table) MarkChanged(run *Run) {
	if !run.isChanged {
		run.isChanged, t.changed = true, append(t.changed, run)
	}
}

// Save writes the runs that the entry has changed and not removed.
func (t *Table) Save() {
	for _, run := range t.changed {
		if t.loaded[run.ID] == run {
			t.Tx.Put(keys.Run(run.ID), run.Run)
		}
	}
	t.loaded, t.changed = nil, nil
}

// Wake records that run has changed and may be able to continue.
func (t *Table) Wake(run *Run) {
	t.MarkChanged(run)
	t.Wakes.Request(run.ID)
}

// Defer leaves the wake of a run to a later entry.
func (t *Table) Defer(id keys.Identity) {
	if run := t.Get(id); run != nil && run.WakeMs == 0 {
		run.WakeMs = t.Wakes.SetTimer(run.ID)
		t.MarkChanged(run)
	}
}

// Begin starts the run e, or resumes it after a requeue.
func (t *Table) Begin(e *storagev1.Execution) {
	run := t.own(e)
	if e.FirstStartedMs != 0 && !t.IsLost(e) {
		resume(run.Run, e.Template)
		t.scanForAbandoned(run)
	} else {
		run = t.keep(keys.RunIdentity(keys.IdentityOf(e)), &storagev1.Run{
			Kind: e.Kind, Discriminator: e.Discriminator, FairnessKey: e.Template.FairnessKey, Steps: spec.PendingSteps(e.Template),
		})
	}
	t.startTimeout(run, e.Template, t.Tx.Meta.ClockMs)
	t.Wake(run)
}

// resume has the failed items of a run started again under their old ids. The descendants of their steps begin a new generation,
// because their conditions and inputs may change. Other steps keep their results.
func resume(run *storagev1.Run, definition *storagev1.Template) {
	var failed, unfinished spec.StepSet
	for i, p := range run.Steps {
		if !rows.IsStepFinished(p) {
			unfinished.Add(i)
		}
		if p.State == storagev1.StepState_STEP_STATE_FAILED || p.Failed > 0 {
			failed.Add(i)
		}
	}
	graph, pending := spec.GraphOf(definition.Steps), spec.PendingSteps(definition)
	for i, p := range run.Steps {
		p.CancelFrom = 0
		switch hadInvalidInput := failed.Has(i) && p.Failed == 0; {
		case p.State == storagev1.StepState_STEP_STATE_PENDING:
			// The run was restored. The old cluster may have run this step, so workers must see the same ids.
		case graph.Ancestors[i].Overlaps(failed), hadInvalidInput,
			spec.IsCleanup(definition.Steps[i]) && graph.Ancestors[i].Overlaps(unfinished): // it ran after a timeout
			run.Steps[i], pending[i].Generation = pending[i], p.Generation+1
		case failed.Has(i):
			p.State, p.Error, p.FinishedMs = storagev1.StepState_STEP_STATE_RUNNING, "", 0
			p.RetryFrom, p.RetryTo = 0, rows.StartedItems(p)
		}
	}
	run.Stopped, run.SkipsCleanup, run.Delivered = false, false, true // no start deadline applies to a requeue
}

// NoteDelivered records that the step e has been leased.
func (t *Table) NoteDelivered(e *storagev1.Execution) {
	if !rows.IsStep(e) {
		return
	}
	if run := t.Get(keys.IdentityOf(e)); run != nil && !run.Delivered {
		run.Delivered = true
		t.MarkChanged(run)
	}
}

// IsUndelivered reports whether e is a run that is waiting for the first lease of a step.
func (t *Table) IsUndelivered(e *storagev1.Execution) bool {
	run := t.own(e)
	return run != nil && !run.Stopped && !run.Delivered
}

// PutStep stores and counts the execution of a step that has ended. It returns false, and stores nothing, if the run is gone.
func (t *Table) PutStep(e *storagev1.Execution) bool {
	id := keys.IdentityOf(e)
	run := t.Get(id)
	if run == nil {
		return false
	}
	t.Tx.Set(keys.OfExecution(keys.KindStep, &id), rows.EncodeNamed(e))
	t.noteFailedJournal(run, e)
	p, item := rows.ProgressOf(run.Run, &id)
	if i, isLive := slices.BinarySearch(p.GetLive(), item); isLive {
		p.Live = slices.Delete(p.Live, i, i+1)
		if e.State == storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
			p.Succeeded++
		} else if p.Failed++; p.Error == "" {
			p.Error = itemError(p, item, e)
		}
		t.Wake(run)
	}
	return true
}

// itemError describes the failure of an item. The text is stored, so changing it needs a new level.
func itemError(p *storagev1.StepProgress, item uint32, e *storagev1.Execution) string {
	var parts []string
	if p.FansOut {
		parts = append(parts, "item "+strconv.Itoa(int(item)))
	}
	if e.State == storagev1.ExecutionState_EXECUTION_STATE_CANCELLED {
		parts = append(parts, "cancelled")
	}
	if e.Error != "" {
		parts = append(parts, strings.ToValidUTF8(e.Error[:min(len(e.Error), maxItemErrorBytes)], ""))
	}
	return strings.Join(parts, ": ")
}
