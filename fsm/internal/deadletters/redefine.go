package deadletters

import (
	"cmp"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/runs"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// definition is what a dead letter is going to run with, apart from the queue, payload and content type of the order.
type definition struct {
	// template is the job's if isAdopted is set, and otherwise the execution's own.
	template  *storagev1.Template
	isAdopted bool
	// steps is set for a workflow run that has begun. Unless changesSteps is set, it serves only for checks and warnings.
	steps        *runs.Redefinition
	changesSteps bool
}

// redefinitionRefusal is the part of OrderRefusal for the fields that concern steps and children.
func redefinitionRefusal(o *storagev1.DeadLetterOrder, level uint32) *result.Refusal {
	switch {
	case level < bound.RedefineLevel && (o.GetUseCurrentDefinition() || len(o.GetRepeatSteps()) > 0):
		return result.Refuse(result.FailedPrecondition, "use_current_definition and repeat_steps need level %d", bound.RedefineLevel)
	case level < bound.SafeDefaultsLevel && (o.GetDetach() || len(o.GetKeepSteps()) > 0):
		return result.Refuse(result.FailedPrecondition, "keep_steps and detach need level %d", bound.SafeDefaultsLevel)
	}
	return cmp.Or(stepNamesRefusal("repeat_steps", o.GetRepeatSteps()), stepNamesRefusal("keep_steps", o.GetKeepSteps()))
}

func stepNamesRefusal(field string, names []string) *result.Refusal {
	if len(names) > bound.MaxSteps || slices.ContainsFunc(names, func(name string) bool { return len(name) > bound.MaxStepNameBytes }) {
		return result.Invalid(field, "more than %d names, or one of more than %d bytes", bound.MaxSteps, bound.MaxStepNameBytes)
	}
	return nil
}

// planDefinition changes nothing. A one-shot job has only one definition, so its execution always adopts an update.
func (q *requeuer) planDefinition(e *storagev1.Execution, j *storagev1.Job) (d definition, r *result.Refusal) {
	repeat, keep := q.order.GetRepeatSteps(), q.order.GetKeepSteps()
	d = definition{template: e.Template, isAdopted: q.order.GetUseCurrentDefinition() || e.UpdatedTemplate != nil}
	if d.isAdopted {
		d.template = search.CurrentTemplate(q.Tx, e, j)
		if r = q.adoptionRefusal(e, d.template); r != nil {
			return d, r
		}
	}
	if !rows.IsRun(e) && len(repeat) > 0 {
		return d, result.Refuse(result.FailedPrecondition, "it is not a workflow run, so it has no step %q to repeat", repeat[0])
	}
	for _, name := range keep {
		if !slices.ContainsFunc(e.Template.GetSteps(), func(s *storagev1.Step) bool { return s.Name == name }) {
			return d, result.Refuse(result.FailedPrecondition, "it has no workflow step %q to keep; see 'carillon executions steps'", name)
		}
	}
	if !rows.IsRun(e) || q.Tx.Meta.Level < bound.RedefineLevel || q.Executions.Runs.IsLost(e) { // the caller refuses a lost run
		return d, nil
	}
	d.steps, r = q.Executions.Runs.PlanRedefinition(e, d.template, repeat)
	if d.changesSteps = d.steps != nil && (d.isAdopted || len(repeat) > 0); d.changesSteps && d.steps.IsStopping() {
		r = result.Refuse(result.FailedPrecondition, "some of the run's steps are still being cancelled; try again when they have stopped")
	}
	if r == nil && d.steps != nil && q.Tx.Meta.Level >= bound.SafeDefaultsLevel {
		r = d.steps.KeepRefusal(keep)
	}
	return d, r
}

func (q *requeuer) adoptionRefusal(e *storagev1.Execution, t *storagev1.Template) *result.Refusal {
	switch {
	case t == nil:
		return result.Refuse(result.FailedPrecondition, "the definition of its one-shot job is unavailable, because the job's own execution "+
			"is running or was purged; try again when that has ended, or requeue it without use_current_definition")
	case rows.IsRun(e) != (len(t.Steps) > 0):
		return result.Refuse(result.FailedPrecondition, "the job's definition does not fit, because only one of the job and the dead letter "+
			"is a workflow; requeue it without use_current_definition, or trigger the job")
	case e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL: // see MoveRefusal
		return nil
	}
	return q.Settings.ExactKeys(q.Tx.Meta.Level).ChangeRefusal(e.JobId, e.Template, t)
}

// redefine applies d to e, and returns the fields that this changes.
func (q *requeuer) redefine(e *storagev1.Execution, j *storagev1.Job, d definition) (changed []string) {
	if d.changesSteps {
		q.Executions.Runs.Redefine(d.steps)
	}
	if !d.isAdopted {
		return nil
	}
	old := e.Template
	switch {
	case !e.OneShot || old.BlobVersion == 0 || old.BlobVersion == d.template.BlobVersion:
		// The blobs of other executions were scheduled for removal when they were replaced.
	case rows.IsRun(e): // its finished steps still show the payload
		q.Payloads.Expire(e.Tenant, keys.Blob(e.Tenant, e.JobId, e.Incarnation, old.BlobVersion), old)
	default:
		q.Payloads.Drop(e.Tenant, e.JobId, j, old)
	}
	spec.Adopt(e, d.template, j.Version)
	q.writtenBytes += d.template.SizeVT()
	return spec.StoredDifference(old, d.template)
}

// notesOn returns the reasons why the requeue of e may not do what was intended, or nil.
func (q *requeuer) notesOn(e *storagev1.Execution, j *storagev1.Job, d definition) (notes *storagev1.RequeueNotes) {
	add := func(kind storagev1.RequeueNoteKind, detail string) {
		if detail != "" {
			notes = rows.AddNotes(notes, newNote(kind, e, detail))
		}
	}
	if q.Tx.Meta.Level >= bound.RedefineLevel && e.JobVersion != j.Version {
		fields := spec.OutdatedFields(e, search.CurrentTemplate(q.Tx, e, j), j.Version)
		add(storagev1.RequeueNoteKind_REQUEUE_NOTE_KIND_OUTDATED, strings.Join(fields, ", "))
	}
	if d.steps != nil {
		add(storagev1.RequeueNoteKind_REQUEUE_NOTE_KIND_UNUSABLE_RESULT, d.steps.UnusableResult(q.Tx))
	}
	if d.steps == nil || q.Tx.Meta.Level >= bound.SafeDefaultsLevel { // which refuses what the remaining notes describe
		return notes
	}
	add(storagev1.RequeueNoteKind_REQUEUE_NOTE_KIND_CLEANED_UP, d.steps.EarlyCleanup())
	if d.changesSteps {
		add(storagev1.RequeueNoteKind_REQUEUE_NOTE_KIND_KEPT_RESULT, d.steps.OutdatedResult(spec.StepSet{}))
	}
	return notes
}

// noteInTask adds the warnings about one dead letter, or the reason for its refusal, to a task.
func (q *requeuer) noteInTask(t *storagev1.Task, e *storagev1.Execution, item result.Item) {
	t.Notes = rows.AddNotes(t.Notes, item.Notes.GetNotes()...)
	if item.Refusal != nil && q.Tx.Meta.Level >= bound.RedefineLevel {
		t.Notes = rows.AddNotes(t.Notes, newNote(storagev1.RequeueNoteKind_REQUEUE_NOTE_KIND_REFUSED, e, item.Refusal.Message))
	}
}

func newNote(kind storagev1.RequeueNoteKind, e *storagev1.Execution, detail string) *storagev1.RequeueNote {
	return &storagev1.RequeueNote{Kind: kind, Count: 1, ExecutionId: keys.ExecutionID(e), Detail: strings.Clone(detail)}
}
