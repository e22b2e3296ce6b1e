package workflows

import (
	"bytes"
	"slices"
	"strconv"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/jsonscan"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	"github.com/carillon-scheduler/carillon/internal/api/jobheader"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// errorCleanedUp is the error of a requeued item that had begun to clean up. It is stored, so changing it needs a new level.
const errorCleanedUp = "its handler has begun to clean up after a cancellation, so it cannot continue; repeat the step with repeat_steps (--repeat-step)"

// step is one step during a pass.
type step struct {
	*pass
	definition *storagev1.Step
	progress   *storagev1.StepProgress
}

// begin starts, skips or fails a step whose ancestors have finished.
func (s step) begin(hasAncestorFailed bool) {
	if !s.isConditionMet(hasAncestorFailed) || s.lacksItemSource() {
		s.finish(storagev1.StepState_STEP_STATE_SKIPPED)
		return
	}
	p := s.progress
	p.State, p.StartedMs = storagev1.StepState_STEP_STATE_RUNNING, s.Tx.Meta.ClockMs
	var input []byte
	var err error
	if p.FansOut {
		p.Items, p.Offset, err = s.countItems(s.definition.ForEach)
	} else if input, err = s.inputFrom(s.definition.PayloadFrom); err == nil {
		p.Items = 1
		s.startItem(0, input)
	}
	if err != nil {
		p.Error = err.Error()
		s.finish(storagev1.StepState_STEP_STATE_FAILED)
	}
}

func (s step) isConditionMet(hasAncestorFailed bool) bool {
	switch s.definition.When {
	case storagev1.StepCondition_STEP_CONDITION_ALWAYS, storagev1.StepCondition_STEP_CONDITION_CLEANUP:
		return true
	case storagev1.StepCondition_STEP_CONDITION_FAILED:
		return hasAncestorFailed
	default:
		return !slices.ContainsFunc(s.definition.After, func(name string) bool {
			return s.run.Steps[s.graph.Index[name]].State != storagev1.StepState_STEP_STATE_SUCCEEDED
		})
	}
}

// lacksItemSource reports whether for_each reads a step that failed or was skipped. Its null result must not count as an empty list,
// or the later steps would run as if there had been nothing to do.
func (s step) lacksItemSource() bool {
	return s.progress.FansOut && s.Tx.Meta.Level >= bound.EmptyFanOutLevel &&
		s.run.Steps[s.graph.Index[s.definition.ForEach]].State != storagev1.StepState_STEP_STATE_SUCCEEDED
}

func (s step) finish(state storagev1.StepState) {
	s.progress.State, s.progress.FinishedMs = state, s.Tx.Meta.ClockMs
}

// advanceItems starts as many items as the step's parallelism allows, and finishes the step if all have ended.
func (s step) advanceItems() {
	p := s.progress
	if s.retryItems(); p.RetryTo != 0 {
		return
	}
	var array []byte
	for rows.StartedItems(p) < p.Items && s.freeSlots() > 0 && s.mayContinue() {
		item := rows.StartedItems(p)
		if p.Offset == 0 {
			s.startItem(item, strconv.AppendUint(nil, uint64(item), 10))
			continue
		}
		if array == nil {
			array, _ = s.resultOf(s.definition.ForEach)
		}
		if int(p.Offset) >= len(array) { // its row is lost or damaged
			if p.Error = lostResultError(s.definition.ForEach).Error(); len(p.Live) == 0 {
				s.finish(storagev1.StepState_STEP_STATE_FAILED)
			}
			return
		}
		element, next := jsonscan.Element(array, int(p.Offset))
		p.Offset = uint32(next)
		s.startItem(item, element)
	}
	switch p.Items {
	case p.Succeeded:
		s.finish(storagev1.StepState_STEP_STATE_SUCCEEDED)
	case p.Succeeded + p.Failed:
		s.finish(storagev1.StepState_STEP_STATE_FAILED)
	}
}

func (s step) freeSlots() int { return spec.Parallelism(s.definition) - len(s.progress.Live) }

// itemTemplate returns the template of an item. input is its payload, if that comes from other steps.
func (s step) itemTemplate(item uint32, input []byte) *storagev1.Template {
	t := spec.StepTemplate(s.execution.Template, s.definition)
	if input != nil {
		t.Payload = input
	}
	if s.progress.FansOut {
		spec.SetHeader(t, jobheader.Item, strconv.Itoa(int(item)))
	}
	return t
}

// startItem creates the execution of an item.
func (s step) startItem(item uint32, input []byte) {
	run, id, t := s.execution, keys.ItemIdentity(s.run.ID, s.progress, item), s.itemTemplate(item, input)
	s.Tx.Meta.FiredTotal++
	s.Tx.Charge(t.SizeVT())
	s.admit(item, &storagev1.Execution{
		Tenant: id.Tenant, JobId: id.JobID, Incarnation: id.Incarnation, Kind: id.Kind, NominalMs: id.NominalMS, Discriminator: id.Discriminator,
		JobVersion: run.JobVersion, OffsetMs: run.OffsetMs, RunKind: run.Kind, RunDiscriminator: run.Discriminator, Template: t,
		RunKeyScope: rows.KeyScope(run),
	})
}

func (s step) admit(item uint32, e *storagev1.Execution) {
	i, _ := slices.BinarySearch(s.progress.Live, item)
	s.progress.Live = slices.Insert(s.progress.Live, i, item)
	e.CleansUp = spec.IsCleanup(s.definition)
	s.describeOutcome(e.Template)
	s.Starter.Admit(e, nil)
}

// retryItems searches for the items that failed before a requeue, and gives each a full budget of attempts.
func (s step) retryItems() {
	p := s.progress
	var failed [][]byte
	p.RetryFrom = rows.ScanEndedItems(s.Tx, s.run.ID, p, p.RetryFrom, p.RetryTo, func(key, value []byte) bool {
		if len(failed) >= min(int(p.Failed), s.freeSlots()) || !s.mayContinue() {
			return false
		}
		if s.Tx.Charge(len(value)); rows.StateIn(value) != storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
			failed = append(failed, bytes.Clone(key))
			if s.Tx.Meta.Level >= bound.RedefineLevel {
				s.Tx.ChargeBytes(s.itemTemplate(0, nil).SizeVT()) // the new template may be much larger
			}
		}
		return true
	})
	if p.Failed -= uint32(len(failed)); p.Failed == 0 || p.RetryFrom == p.RetryTo {
		p.RetryFrom, p.RetryTo = 0, 0
	}
	for _, key := range failed {
		e := rows.ExecutionAt(s.Tx, key)
		s.Tx.Delete(key)
		e.State = storagev1.ExecutionState_EXECUTION_STATE_DEAD // even if it was cancelled, so that older tasks treat it as requeued
		e.BudgetBase, e.BudgetStartedMs, e.UpgradeWaitStartedMs, e.FinishedMs, e.Error, e.Restored = e.Attempt, 0, 0, 0, "", false
		if s.Tx.Meta.Level >= bound.RedefineLevel {
			s.redefineItem(e)
		}
		if e.Cleanup != nil { // continuing after its recorded steps would build on effects that it has undone
			e.Cleanup = &storagev1.Cleanup{Reason: errorCleanedUp, Finished: true}
		} else {
			s.Executions.Journals.Revive(e)
		}
		s.Executions.Journals.ForgetFailedStep(e)
		s.Tx.Work += s.Executions.RejoinChildren(e)
		s.Events.Emit(storagev1.EventType_EVENT_TYPE_REQUEUED, e)
		s.admit(keys.ParseStep(e.Discriminator).Item, e)
	}
}

// redefineItem gives a failed item the settings of its run, which a requeue may have changed. It keeps its input from other steps.
func (s step) redefineItem(e *storagev1.Execution) {
	var input []byte
	if s.progress.FansOut || len(s.definition.PayloadFrom) > 0 {
		input = e.Template.GetPayload()
	}
	spec.Adopt(e, s.itemTemplate(keys.ParseStep(e.Discriminator).Item, input), s.execution.JobVersion)
}
