package workflows

import (
	"cmp"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// timeOutAt stops a run if atMS is its deadline. One that is being cancelled keeps its reason.
func (en *Engine) timeOutAt(id keys.Identity, atMS int64) {
	run := en.Runs.Get(id)
	if run == nil || run.DeadlineMs != atMS {
		return
	}
	e, key := search.NewFinder(en.Tx, 0).Held(new(rows.OwnerOf(run.Run, id)))
	if e.GetState() != storagev1.ExecutionState_EXECUTION_STATE_RUNNING || en.Runs.IsLost(e) { // verification reports either
		run.DeadlineMs = 0
		en.Runs.MarkChanged(run)
		return
	}
	if en.Tx.Charge(e.SizeVT()); !run.Stopped {
		e.Error = timeoutError(e.Template, run.Steps)
		en.Tx.Set(key, rows.EncodeNamed(e))
	}
	en.Runs.TimeOut(run, e)
}

// timeoutError describes a run at its deadline. The text is stored, so changing it needs a new level.
func timeoutError(definition *storagev1.Template, steps []*storagev1.StepProgress) string {
	text := "run timed out after " + spec.DurationText(definition.RunTimeoutMs)
	var running, pending []string
	var ordinary []*storagev1.StepProgress
	for i, p := range steps {
		if p.State == storagev1.StepState_STEP_STATE_RUNNING {
			running = append(running, p.Name)
		}
		if spec.IsCleanup(definition.Steps[i]) { // its outcome is added when the run ends
			continue
		}
		if ordinary = append(ordinary, p); p.State == storagev1.StepState_STEP_STATE_PENDING {
			pending = append(pending, p.Name)
		}
	}
	if len(running) > 0 {
		text += "; unfinished: " + strings.Join(running, ", ")
	}
	if len(pending) > 0 {
		text += "; not started: " + strings.Join(pending, ", ")
	}
	return bound.Clip(strings.TrimSuffix(text+"; "+runError(ordinary), "; "))
}

// windDown cancels the steps of a stopped run, runs its cleanup steps, and then ends it.
func (ps *pass) windDown() {
	e, run := ps.execution, ps.run
	if run.CleaningUp && (e == nil || ps.Runs.IsLost(e) || ps.Status.OutlivedJob(e)) { // a deleted job's payload is gone
		run.CleaningUp = false
	}
	for i, p := range run.Steps {
		if !run.CleaningUp || !spec.IsCleanup(e.Template.Steps[i]) {
			ps.cancelItems(p)
		}
	}
	if e == nil || run.CleaningUp && !ps.advanceSteps() || rows.HasLiveItems(run.Run) {
		return
	}
	hasFailed := run.TimedOut && !e.CancelRequested
	run.CleaningUp = false
	ps.Runs.NoteFailedCleanup(e)
	if ps.Executions.DropHeld(ps.key, e); hasFailed {
		ps.Executions.PutDead(e)
	} else {
		ps.Executions.PutEnded(e, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED)
	}
}

// settleStopped reports whether cleanup may follow an ordinary step of a stopped run. If the step succeeded before its workers were
// asked to stop, cleanup can read its result.
func (s step) settleStopped() bool {
	if !rows.IsStepFinished(s.progress) && rows.HaveAllSucceeded(s.progress) {
		s.finish(storagev1.StepState_STEP_STATE_SUCCEEDED)
	}
	return len(s.progress.Live) == 0
}

// cancelItems cancels the live items of a step. Leases have no index by identity, so a leased item is cancelled at its worker's next
// report instead; see runs.Table.HasStopped.
func (ps *pass) cancelItems(p *storagev1.StepProgress) {
	for {
		i, _ := slices.BinarySearch(p.Live, p.CancelFrom)
		if i == len(p.Live) || !ps.mayContinue() {
			return
		}
		p.CancelFrom = p.Live[i] + 1
		ps.cancelItem(p, keys.ItemIdentity(ps.run.ID, p, p.Live[i]))
	}
}

func (ps *pass) cancelItem(p *storagev1.StepProgress, id keys.Identity) {
	f := search.NewFinder(ps.Tx, 0)
	e, key := f.InStream(&id, p.Queue, p.Priority, ps.run.FairnessKey, ps.offsetsMS...)
	if e == nil {
		e, key = f.Retrying(&id)
	}
	if e == nil {
		e, key = f.Held(&id)
	}
	if ps.Tx.Charge(e.SizeVT()); e != nil {
		task := ps.Tasks.CountCancelled(e) // one that has not reached it yet still counts it
		ps.Executions.Cancel(key, e, cmp.Or(task.GetReason(), ps.Runs.StopReason(e)))
	}
}
