package fsm

import (
	"bytes"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// PlanPut returns the result that a put would have at nowMS, as a dry run. It changes
// nothing, guarantees nothing about a later put, and ignores idempotency keys.
func PlanPut(r Reader, c *storagev1.PutJob, nowMS int64) Result {
	want := c.Job
	if r := validCreate(want); r != nil {
		return Result{Refusal: r}
	}
	view, ok := GetJob(r, want.Tenant, want.JobId)
	j := view.Job
	if ok && view.State == storagev1.JobState_JOB_STATE_DELETED {
		j = nil
	}
	if r := putRefusal(c, j); r != nil {
		return Result{Refusal: r}
	}
	res := Result{Put: storagev1.PutOutcome_PUT_OUTCOME_CREATED}
	planned := &storagev1.Job{State: storagev1.JobState_JOB_STATE_ACTIVE, CreatedMs: nowMS, UpdatedMs: nowMS}
	if j != nil {
		planned = j.CloneVT()
		planned.State, planned.NextMs = view.State, view.NextMS
		if res = view.planOver(want, ReadMeta(r).GetLevel()); res.Refusal != nil {
			return res
		}
	}
	if res.Job = planned; res.Put == storagev1.PutOutcome_PUT_OUTCOME_UNCHANGED {
		return res
	}
	if j == nil && want.OverQuota != "" {
		return Result{Refusal: quotaRefusal(want.OverQuota)}
	}
	if j == nil || view.Job.Template.GetQueue() != want.Template.GetQueue() {
		if r := drainRefusal(ReadQueue(r, want.Template.GetQueue())); r != nil {
			return Result{Refusal: r}
		}
	}
	schedule, refusal := resolve(want.Schedule, j.GetSchedule(), nowMS)
	if refusal != nil {
		return Result{Refusal: refusal}
	}
	defineJob(planned, want, schedule)
	defineRecurring(planned, want)
	planned.Template = want.Template.CloneVT()
	if planned.Overlap == storagev1.Overlap_OVERLAP_SKIP {
		planned.QueuedMs = nil
	}
	if j != nil && stillScheduled(want.Schedule, j) {
		planRevival(planned, nowMS)
		return res // the pending occurrence is kept
	}
	if !planNext(planned, want, nowMS) {
		return Result{Refusal: refuseField("schedule", "has no future occurrences")}
	}
	if planned.State == storagev1.JobState_JOB_STATE_EXHAUSTED {
		planned.State = storagev1.JobState_JOB_STATE_ACTIVE
	}
	return res
}

// planOver returns the outcome that a put would have on an existing job.
func (v *JobView) planOver(want *storagev1.CreateJob, level uint32) Result {
	isChangeable := !isOneShot(v.Job) || v.Execution == nil || v.NextMS != 0 || isUnstarted(v.Execution)
	if sameDefinition(want, v.Job) && !(level >= JobFeaturesLevel && isChangeable && maxDelayDiffers(want, v.Job.Template)) {
		return Result{Put: storagev1.PutOutcome_PUT_OUTCOME_UNCHANGED}
	}
	if isOneShot(v.Job) == recurs(want.Schedule) {
		return Result{Refusal: kindRefusal()}
	}
	fields := append(jobDifference(want, v.Job, stillScheduled(want.Schedule, v.Job)),
		templateDifference(want.Template, v.Job.Template, v.Payload)...)
	switch {
	case len(fields) == 0:
		return Result{Put: storagev1.PutOutcome_PUT_OUTCOME_UNCHANGED}
	case level >= JobFeaturesLevel && isUnstarted(v.Execution):
		if slices.Contains(fields, "schedule") {
			return Result{Refusal: dueRefusal()}
		}
	case isOneShot(v.Job) && v.State == storagev1.JobState_JOB_STATE_EXHAUSTED:
		return Result{Refusal: firedRefusal(level)}
	}
	return Result{Put: storagev1.PutOutcome_PUT_OUTCOME_CHANGED}
}

// planRevival reactivates an exhausted job that regains a run.
func planRevival(j *storagev1.Job, nowMS int64) {
	if j.State != storagev1.JobState_JOB_STATE_EXHAUSTED || isOneShot(j) {
		return
	}
	next, ok := nextOf(j, max(j.WatermarkMs, nowMS-offsetOf(j)))
	if ok || unknown(j) {
		j.State, j.NextMs = storagev1.JobState_JOB_STATE_ACTIVE, next
	}
}

// planNext sets the job's next time, if it is known, and reports whether the job may
// fire again.
func planNext(j *storagev1.Job, want *storagev1.CreateJob, nowMS int64) bool {
	if isOneShot(j) {
		j.NextMs = 0
		if at := j.Schedule.GetAtMs(); at > nowMS {
			j.NextMs = at
		}
		return true
	}
	if j.Schedule.Cron != nil {
		j.Horizon = usableHorizon(want.Horizon, want.HorizonFromMs, nowMS)
	}
	first, ok := firstOf(j, nowMS)
	if j.NextMs = first; !ok {
		j.NextMs = 0
	}
	return ok || unknown(j)
}

// sameDefinition reports whether a job was last defined by the very same request.
func sameDefinition(want *storagev1.CreateJob, j *storagev1.Job) bool {
	return bytes.Equal(j.PutHash, want.Hash) || j.Version == 1 && bytes.Equal(j.CreateHash, want.Hash)
}

// maxDelayDiffers reports whether a request has another maximum retry delay than the stored
// template, if there is one. The request's hash does not distinguish an omitted maximum
// from one hour.
func maxDelayDiffers(want *storagev1.CreateJob, t *storagev1.Template) bool {
	return t != nil && t.GetRetry().GetMaxDelayMs() != want.Template.GetRetry().GetMaxDelayMs()
}

// putRefusal checks a put's version conditions against j, which is nil if the job does
// not exist.
func putRefusal(c *storagev1.PutJob, j *storagev1.Job) *Refusal {
	switch {
	case j != nil && (c.MustNotExist || c.ExpectedVersion != 0 && c.ExpectedVersion != j.Version):
		return versionRefusal(j)
	case j == nil && c.ExpectedVersion != 0:
		return refuse(NotFound, "no job %q", c.Job.JobId)
	}
	return nil
}
