package deadletters

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// bytesPerEntry is what changing a journal entry adds to writtenBytes, so that a task's step changes at most MaxBatch.
const bytesPerEntry = bound.MaxPayloadBytes / bound.MaxBatch

// requeuer applies one requeue order to dead letters.
type requeuer struct {
	*Queue
	order *storagev1.DeadLetterOrder
	// taskID is empty for a requeue by ids.
	taskID string
	// payloadOf and blobVersion identify the blob row last written for the order's
	// payload, which executions of the same job share.
	payloadOf   keys.JobIncarnation
	blobVersion uint64
	// writtenBytes counts the bytes of payloads and adopted templates.
	writtenBytes int
}

// requeue makes a dead letter ready, with a full budget of attempts. Attempt numbers
// continue from the last one.
func (q *requeuer) requeue(key []byte, e *storagev1.Execution) result.Item {
	jobKey := keys.Job(e.Tenant, e.JobId)
	j := rows.JobAt(q.Tx, jobKey)
	gone := j == nil || j.Incarnation != e.Incarnation || j.State == storagev1.JobState_JOB_STATE_DELETED
	if gone || q.Status.StopOf(e) == storagev1.JobState_JOB_STATE_DELETED {
		return result.Item{State: e.State, Refusal: result.Refuse(result.FailedPrecondition, "its job was deleted")}
	}
	d, r := q.planDefinition(e, j)
	if r != nil {
		return result.Item{State: e.State, Refusal: r}
	}
	queue := cmp.Or(q.order.GetQueue(), d.template.GetQueue())
	if r := cmp.Or(q.Settings.DrainRefusal(queue), q.Settings.StepDrainRefusal(d.template), q.changeRefusal(e, d.template, queue)); r != nil {
		return result.Item{State: e.State, Refusal: r}
	}
	if q.Executions.Runs.IsLost(e) {
		return result.Item{State: e.State, Refusal: result.Refuse(result.FailedPrecondition, "the run's progress is lost; see 'carillon cluster repair'")}
	}
	if r := cmp.Or(q.Executions.Journals.ForgetRefusal(e, q.order.GetForget()), q.Executions.ChildRefusal(e, q.order.GetDetach())); r != nil {
		return result.Item{State: e.State, Refusal: r}
	}
	if r := q.UniqueKeys.DebounceRefusal(e, j, queue); r != nil {
		return result.Item{State: e.State, Refusal: r}
	}
	if r := q.UniqueKeys.Retake(e, j, queue); r != nil {
		return result.Item{State: e.State, Refusal: r}
	}
	q.Sequences.Rejoin(e, func(incarnation uint64) bool { return q.isSelected(e, incarnation) })
	q.Executions.DropDead(key, e)
	if e.OneShot && j.SupersededBy != "" { // without safe defaults, it runs all the same
		j.SupersededBy = ""
		q.Tx.PutJob(jobKey, j)
	}
	e.BudgetBase, e.UpgradeWaitStartedMs = e.Attempt, 0
	e.FinishedMs, e.Error = 0, ""
	// A requeued execution does not count towards pause_after_failures, and blocks the schedule only as an extra run.
	e.Blocks, e.Tracked, e.ExtraRun = false, false, series.IsExclusive(j)
	changed := q.change(e, j, d)
	q.Executions.Journals.ForgetFailedStep(e)
	q.writtenBytes += q.Executions.RejoinChildren(e) * bytesPerEntry
	e.Restored = false
	if e.FirstStartedMs == 0 && q.Tx.Meta.Level >= bound.KeptStartDeadlineLevel {
		e.IgnoresStartDeadline = true // a restore made it a dead letter, and the operator wants it to run however late it is
	}
	if !e.OneShot && slices.Contains(changed, "queue") {
		q.notePurge(e, false) // the other queue may keep its history for a shorter time
		if e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL && q.Tx.Meta.Level >= bound.RecoveryLevel {
			j.Triggered = true // for mayHaveMoved, since notePurge covers only scheduled executions
			q.Tx.PutJob(jobKey, j)
		}
	}
	if e.OneShot && j.Queue != e.Template.GetQueue() {
		// The job's row must point to the execution's new stream.
		rows.SetStream(j, e.Template)
		q.Tx.PutJob(jobKey, j)
	}
	q.emitOrder(storagev1.EventType_EVENT_TYPE_REQUEUED, e, q.order).Changed = changed
	notes := q.notesOn(e, j, d)
	q.Starter.RejoinParent(e)
	q.Starter.Admit(e, nil)
	return result.Item{State: e.State, Notes: notes}
}

// changeRefusal refuses the changes that a job in a sequence or a workflow run cannot take, or the new queue does not accept.
// t is the template that they apply to.
func (q *requeuer) changeRefusal(e *storagev1.Execution, t *storagev1.Template, queue string) *result.Refusal {
	switch moves := queue != t.GetQueue(); {
	case moves && e.Template.GetSequence() != nil:
		return spec.SequenceRefusal("to_queue", "moved to another queue")
	case rows.IsRun(e) && (moves || q.order.GetHasPayload() || q.order.GetHasContentType()):
		r := result.Refuse(result.FailedPrecondition, "a workflow run resumes with its original definition, so its queue and payload cannot be changed")
		if q.Tx.Meta.Level >= bound.RedefineLevel {
			r.Message += " by the request; update the job instead, and set use_current_definition (--use-current-definition)"
		}
		return r
	}
	return q.Settings.ExactKeys(q.Tx.Meta.Level).MoveRefusal(&storagev1.Execution{JobId: e.JobId, Kind: e.Kind, Template: t}, queue)
}

// change applies d and the order's changes to e, and records them in its requeue history.
func (q *requeuer) change(e *storagev1.Execution, j *storagev1.Job, d definition) (changed []string) {
	o, oldQueue := q.order, e.Template.GetQueue()
	if changed = q.redefine(e, j, d); o == nil {
		return changed
	}
	note := func(field string) {
		if !slices.Contains(changed, field) {
			changed = append(changed, field)
		}
	}
	r := &storagev1.Requeue{AtMs: q.Tx.Meta.ClockMs, Attempt: e.Attempt, By: o.By, RequestId: o.RequestId, RepeatedSteps: o.RepeatSteps}
	if d.isAdopted {
		r.JobVersion = j.Version
	}
	if e.Template.Queue = cmp.Or(o.Queue, e.Template.Queue); e.Template.Queue != oldQueue {
		r.FromQueue, r.ToQueue = oldQueue, e.Template.Queue
		note("queue")
	}
	if len(o.RepeatSteps) > 0 {
		note("repeat_steps")
	}
	if len(o.KeepSteps) > 0 {
		r.KeptSteps = o.KeepSteps
		note("keep_steps")
	}
	if r.Forgotten = o.Forget; len(o.Forget) > 0 {
		q.Executions.Journals.Forget(e, o.Forget)
		q.writtenBytes += len(o.Forget) * bytesPerEntry
		note("forget")
	}
	if o.HasPayload {
		r.NewPayload = true
		q.setPayload(e, j)
		note("payload")
	}
	if o.HasContentType && o.ContentType != e.Template.ContentType {
		r.NewContentType = true
		e.Template.ContentType = o.ContentType
		note("content_type")
	}
	if len(e.Requeues) >= bound.MaxKeptRequeues {
		e.Requeues = e.Requeues[len(e.Requeues)-bound.MaxKeptRequeues+1:]
	}
	e.Requeues = append(e.Requeues, r)
	e.RequeuesTotal++
	return changed
}

// setPayload gives e the order's payload. The old blob row is kept, because the job or
// other executions may use it, unless e is a one-shot job's own execution.
func (q *requeuer) setPayload(e *storagev1.Execution, j *storagev1.Job) {
	t := e.Template
	if e.OneShot && t.BlobVersion != 0 {
		q.Payloads.Drop(e.Tenant, e.JobId, j, t)
	}
	e.Progress = nil // the progress refers to the old payload
	t.Payload, t.PayloadRef, t.BlobVersion, t.BlobSize = q.order.Payload, "", 0, 0
	if len(q.order.Payload) > bound.InlinePayloadBytes {
		t.Payload, t.BlobVersion, t.BlobSize = nil, q.putPayload(e), uint64(len(q.order.Payload))
	}
	q.writtenBytes += len(t.Payload)
}

// putPayload writes the order's payload to a blob row and returns its version. The
// order's recurring or triggered executions of one job share a blob, which is removed
// when none can need it. A one-shot job's own blob is removed with the job.
func (q *requeuer) putPayload(e *storagev1.Execution) uint64 {
	of := keys.JobIncarnation{Tenant: e.Tenant, JobID: e.JobId, Incarnation: e.Incarnation}
	if !e.OneShot && q.payloadOf == of {
		return q.blobVersion
	}
	version := requeuedBlob | q.unusedFencing(e)
	key := keys.Blob(e.Tenant, e.JobId, e.Incarnation, version)
	q.Tx.Set(key, bytes.Clone(q.order.Payload))
	q.writtenBytes += len(q.order.Payload)
	if !e.OneShot {
		q.Payloads.Expire(e.Tenant, key, e.Template)
		q.payloadOf, q.blobVersion = of, version
	}
	return version
}

// unusedFencing returns a fencing number that no other requeue uses as a blob's version. A
// restored dead letter may not have been leased since its last requeue, or ever, so it takes
// a new one.
func (q *requeuer) unusedFencing(e *storagev1.Execution) uint64 {
	if !e.Restored {
		return e.Attempts[len(e.Attempts)-1].Fencing
	}
	q.Tx.Meta.Fencing++
	return q.Tx.Meta.Fencing
}

// requeuedBlob marks the version of a blob written by a requeue. The remaining bits
// are the fencing number of an ended lease, so the version cannot collide with a job
// version or another requeue.
const requeuedBlob = 1 << 63
