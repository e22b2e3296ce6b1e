package workflows

import (
	"fmt"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/runs"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Engine takes workflow runs from one step to the next.
type Engine struct {
	Tx         *txn.Tx
	Runs       *runs.Table
	Monitors   *jobstore.Monitors
	Status     *jobstore.Status
	Events     *events.Log
	Tasks      *tasks.Registry
	Executions *executions.Store
	Starter    *executions.Starter
}

// pass is one wake of a run.
type pass struct {
	*Engine
	run *runs.Run
	// execution is the run's own, stored at key. It is nil unless it is running.
	execution *storagev1.Execution
	key       []byte
	graph     *spec.Graph
	// offsetsMS holds the jitter offsets that the run's steps may have.
	offsetsMS []int64
	// limit is the Tx.Work at which the pass ends. It allows some progress, however full the entry is.
	limit int
}

// advance does as much as a run and the entry allow.
func (en *Engine) advance(id keys.Identity) {
	run := en.Runs.Get(id)
	if run == nil {
		en.Tx.Work++
		return
	}
	en.Runs.MarkChanged(run)
	ps, owner := &pass{Engine: en, run: run}, rows.OwnerOf(run.Run, id)
	e, key := search.NewFinder(en.Tx, 0).Held(&owner)
	if e.GetState() == storagev1.ExecutionState_EXECUTION_STATE_RUNNING && en.cancelIfNeeded(key, e) == storagev1.ExecutionState_EXECUTION_STATE_RUNNING {
		ps.execution, ps.key = e, key
	}
	if e != nil {
		ps.offsetsMS = []int64{e.OffsetMs}
	} else if en.Tx.Meta.Level >= bound.DueOrderLevel {
		ps.offsetsMS = series.Offsets(rows.ReadJob(en.Tx, id.Tenant, id.JobID))
	}
	en.Tx.Charge(e.SizeVT() + run.SizeVT())
	ps.limit = max(bound.MaxBatch, en.Tx.Work+1)
	ps.stopAbandoned()
	if run.Stopped {
		ps.windDown()
	} else if ps.execution != nil && ps.advanceSteps() {
		ps.finishRun()
	}
}

// cancelIfNeeded cancels a run that a task or a deletion has not reached yet, and returns its state. Those may have cancelled its
// steps already, which the run must not treat as failures.
func (en *Engine) cancelIfNeeded(key []byte, e *storagev1.Execution) storagev1.ExecutionState {
	if t := en.Tasks.CountCancelled(e); t != nil || en.Status.MustEnd(e) {
		return en.Executions.Cancel(key, e, t.GetReason())
	}
	return e.State
}

// mayContinue reports whether the entry has capacity for more work. If not, it requests another wake.
func (ps *pass) mayContinue() bool {
	if ps.Tx.Work >= ps.limit {
		ps.Runs.Wake(ps.run)
	}
	return ps.Tx.Work < ps.limit
}

// advanceSteps visits each step after its ancestors, and reports whether all have finished.
func (ps *pass) advanceSteps() bool {
	steps := ps.execution.Template.Steps
	if ps.graph = spec.GraphOf(steps); ps.graph == nil || len(steps) != len(ps.run.Steps) { // verification reports either
		return false
	}
	var failed, unfinished spec.StepSet
	for _, i := range ps.graph.Order {
		s := step{ps, steps[i], ps.run.Steps[i]}
		if ps.run.Stopped && !spec.IsCleanup(s.definition) {
			if !s.settleStopped() {
				unfinished.Add(i)
			}
			continue
		}
		if s.progress.State == storagev1.StepState_STEP_STATE_PENDING && !ps.graph.Ancestors[i].Overlaps(unfinished) && ps.mayContinue() {
			s.begin(ps.graph.Ancestors[i].Overlaps(failed))
		}
		if s.progress.State == storagev1.StepState_STEP_STATE_RUNNING {
			s.advanceItems()
		}
		if !rows.IsStepFinished(s.progress) {
			unfinished.Add(i)
		} else if s.progress.State == storagev1.StepState_STEP_STATE_FAILED {
			failed.Add(i)
		}
	}
	return unfinished == spec.StepSet{}
}

// finishRun makes the run a dead letter if a step failed. Otherwise it succeeds with the result of the last listed step that did.
func (ps *pass) finishRun() {
	e := ps.execution
	ps.Executions.DropHeld(ps.key, e)
	if e.Error = runError(ps.run.Steps); e.Error != "" {
		ps.Executions.PutDead(e)
		return
	}
	for _, p := range slices.Backward(ps.run.Steps) {
		if p.State == storagev1.StepState_STEP_STATE_SUCCEEDED {
			e.Result, _ = ps.resultOf(p.Name) // the work is done even if its result is lost
			break
		}
	}
	ps.Tx.Meta.SucceededTotal++
	ps.Monitors.RecordSuccess(e)
	ps.Executions.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED)
}

// runError describes the failed steps, or returns "" if there are none. The text is stored, so changing it needs a new level.
func runError(steps []*storagev1.StepProgress) string {
	var failures []string
	for _, p := range steps {
		if p.State != storagev1.StepState_STEP_STATE_FAILED {
			continue
		}
		text := "step " + p.Name + " failed"
		if p.FansOut && p.Failed > 0 {
			text += fmt.Sprintf(" for %d of %d items", p.Failed, p.Items)
		}
		if p.Error != "" {
			text += ": " + p.Error
		}
		failures = append(failures, text)
	}
	return bound.Clip(strings.Join(failures, "; "))
}
