package executions

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/runs"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// Rewriting an execution counts as reading rewriteRows rows, and one more for every rewriteBytes. That limits an entry to
	// 250 rewrites or 5 MB.
	rewriteRows, rewriteBytes = 40, 512
	// narrowRunSteps is how many ready steps a run may have and still be changed in an entry that has reached that limit.
	narrowRunSteps = 4
)

// IsUnstarted reports whether e, which may be nil, is due, and neither it nor one of its steps has ever been leased.
func (s *Store) IsUnstarted(e *storagev1.Execution) bool {
	return rows.IsUnstarted(e) || s.unclaimedRun(e) != nil
}

// unclaimedRun returns the progress of e if rows.IsUnclaimedRun is true of it.
func (s *Store) unclaimedRun(e *storagev1.Execution) *runs.Run {
	if e.GetState() == storagev1.ExecutionState_EXECUTION_STATE_RUNNING {
		if run := s.Runs.Get(keys.IdentityOf(e)); run != nil && rows.IsUnclaimedRun(e, run.Run, s.Tx.Meta.Level) {
			return run
		}
	}
	return nil
}

// Unstarted returns the row of a one-shot job's execution if that is due but has never started. Below JobFeaturesLevel it
// returns nil.
func (s *Store) Unstarted(tenant, jobID string, j *storagev1.Job) (key []byte, e *storagev1.Execution) {
	if !s.Tx.HasJobFeatures() || !series.IsOneShot(j) || j.Template != nil {
		return nil, nil
	}
	if key, e = s.readyOrHeld(keys.OneShotIdentity(tenant, jobID, j), j.Queue, j.Priority, j.FairnessKey, 0); !s.IsUnstarted(e) {
		return nil, nil
	}
	return key, e
}

func (s *Store) readyOrHeld(
	id keys.Identity, queue string, priority uint32, fairnessKey string, offsetMS int64,
) (key []byte, e *storagev1.Execution) {
	f := search.NewFinder(s.Tx, 0)
	if e, key = f.InStream(&id, queue, priority, fairnessKey, offsetMS); e == nil {
		e, key = f.Held(&id)
	}
	return key, e
}

// ChargeRewrite counts a change to e against the entry's budget.
func (s *Store) ChargeRewrite(e *storagev1.Execution) {
	s.Tx.Searched += rewriteRows + e.SizeVT()/rewriteBytes
}

// HasCapacityFor reports whether the entry can afford ReplaceTemplate for e, which may be nil. The leader cannot bound that, because a
// command does not show how many ready steps its job has.
func (s *Store) HasCapacityFor(e *storagev1.Execution) bool {
	steps := 0
	if run := s.unclaimedRun(e); run != nil {
		for _, p := range run.Steps {
			steps += len(p.Live)
		}
	}
	return steps <= narrowRunSteps || s.Tx.Searched < bound.MaxFindRows
}

// ReplaceTemplate gives the unstarted execution at key a new template. It keeps its state, so no event is recorded for it. Its
// due time decides its position in a new stream. If it gains or loses its steps, the caller must admit it again.
func (s *Store) ReplaceTemplate(key []byte, e *storagev1.Execution, t *storagev1.Template) {
	run, old, begunMS := s.unclaimedRun(e), e.Template, e.FirstStartedMs
	e.FirstStartedMs = 0 // the start deadline applies even to a run that has begun
	if at, ok := rows.StartDeadline(e); ok {
		id := keys.IdentityOf(e)
		s.Timers.Drop(keys.ExecutionTimer(at, keys.TimerStartDeadline, &id))
	}
	if t.Queue != old.GetQueue() {
		// Time spent in another queue must not make this one shed load.
		e.ReadyMs = s.Tx.Meta.ClockMs
	}
	if t.StartDeadlineMs != old.GetStartDeadlineMs() {
		e.IgnoresStartDeadline = false // a requeue exempted it only from the old deadline
	}
	e.Template = t
	s.armStartDeadline(e)
	e.FirstStartedMs = begunMS
	if run != nil {
		s.replaceSteps(run, e, old)
	}
	if key[0] == keys.KindHeld {
		s.Tx.Set(key, rows.EncodeNamed(e))
		return
	}
	s.moveReady(key, e)
}

// replaceSteps makes the progress of the unclaimed run e fit its new template. A step that comes first in both templates keeps its
// execution. The executions of the others are withdrawn, and a wake starts those that are missing.
func (s *Store) replaceSteps(run *runs.Run, e *storagev1.Execution, old *storagev1.Template) {
	kept := map[string]*storagev1.StepProgress{}
	for i, p := range run.Steps {
		if len(p.Live) == 0 {
			kept[p.Name] = &storagev1.StepProgress{State: storagev1.StepState_STEP_STATE_PENDING, Generation: p.Generation}
			continue
		}
		key, item := s.readyOrHeld(keys.ItemIdentity(run.ID, p, 0), p.Queue, p.Priority, run.FairnessKey, e.OffsetMs)
		s.ChargeRewrite(item)
		if step := spec.StepNamed(e.Template, p.Name); item != nil && staysFirst(old.Steps[i], step) {
			kept[p.Name], item.JobVersion = p, e.JobVersion
			s.ReplaceTemplate(key, item, spec.StepTemplate(e.Template, step))
			continue
		}
		run.FirstGeneration = max(run.FirstGeneration, p.Generation+1)
		if item != nil { // otherwise its row is lost
			s.withdraw(key, item)
		}
	}
	run.Steps = spec.PendingSteps(e.Template)
	for _, p := range run.Steps {
		p.Generation = run.FirstGeneration
		if was := kept[p.Name]; was != nil {
			p.State, p.Generation, p.Items, p.Live, p.StartedMs = was.State, was.Generation, was.Items, was.Live, was.StartedMs
		}
	}
	s.Runs.UpdateUnclaimed(run, e)
}

// staysFirst reports whether a step starts with its run under both definitions. The new one is nil if it was removed.
func staysFirst(old, step *storagev1.Step) bool {
	return step != nil && len(old.After)+len(step.After) == 0 && old.When == step.When
}

// withdraw cancels an unclaimed step. It leaves no row, because its run no longer lists it.
func (s *Store) withdraw(key []byte, e *storagev1.Execution) {
	if key[0] == keys.KindHeld {
		s.DropHeld(key, e)
	} else {
		s.DropReady(key, false)
	}
	s.Journals.Discard(e)
	s.Events.Emit(storagev1.EventType_EVENT_TYPE_CANCELLED, e)
}
