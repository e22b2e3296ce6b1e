package query

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// PlanPut returns the result that a put would have at nowMS, as a dry run. It changes
// nothing, guarantees nothing about a later put, and ignores idempotency keys.
func PlanPut(r rows.Reader, c *storagev1.PutJob, nowMS int64) result.Result {
	want := c.Job
	if r := spec.ValidCreate(want); r != nil {
		return result.Result{Refusal: r}
	}
	view, ok := GetJob(r, want.Tenant, want.JobId)
	j := view.Job
	if ok && view.State == storagev1.JobState_JOB_STATE_DELETED {
		j = nil
	}
	if r := spec.PutRefusal(c, j); r != nil {
		return result.Result{Refusal: r}
	}
	level := max(rows.ReadMeta(r).GetLevel(), bound.BaseLevel)
	res := result.Result{Put: storagev1.PutOutcome_PUT_OUTCOME_CREATED}
	planned := &storagev1.Job{State: storagev1.JobState_JOB_STATE_ACTIVE, CreatedMs: nowMS, UpdatedMs: nowMS}
	if j != nil {
		want = spec.KeepDefaults(want, j, j.Template, settings.ReadRetry(r, want.Template))
		planned = j.CloneVT()
		planned.State, planned.NextMs = view.State, view.NextMS
		if res = view.planOver(r, want, level); res.Refusal != nil {
			return res
		}
	}
	if res.Job = planned; res.Put == storagev1.PutOutcome_PUT_OUTCOME_UNCHANGED {
		return res
	}
	if r := exactKeysRefusal(settings.ReadExactKeys(r, level), want, j); r != nil {
		return result.Result{Refusal: r}
	}
	if j == nil && want.OverQuota != "" {
		return result.Result{Refusal: settings.QuotaRefusal(want.OverQuota)}
	}
	if j == nil || view.Job.Template.GetQueue() != want.Template.GetQueue() {
		if r := settings.DrainRefusal(settings.ReadQueue(r, want.Template.GetQueue())); r != nil {
			return result.Result{Refusal: r}
		}
	}
	schedule, refusal := spec.ResolveSchedule(want.Schedule, j.GetSchedule(), nowMS)
	if refusal != nil {
		return result.Result{Refusal: refusal}
	}
	spec.DefineJob(planned, want, schedule)
	spec.DefineRecurring(planned, want)
	planned.Template, planned.QueueRetry = want.Template.CloneVT(), settings.ReadRetry(r, want.Template)
	if j != nil { // the job keeps its defaults
		planned.Template.SafeDefaults = j.Template.GetSafeDefaults()
		if want.Overlap == j.Overlap {
			planned.StrictOverlap = want.StrictOverlap
		}
	}
	if planned.Overlap == storagev1.Overlap_OVERLAP_SKIP {
		planned.QueuedMs = nil
	}
	if j != nil && spec.StillScheduled(want.Schedule, j, level) {
		if series.IsOneShot(j) {
			planned.Schedule = j.Schedule // the delay does not start again
		}
		planRevival(planned, nowMS)
		return res // the pending occurrence is kept
	}
	if !planNext(planned, want, nowMS) {
		return result.Result{Refusal: result.Invalid("schedule", "has no future occurrences")}
	}
	if planned.State == storagev1.JobState_JOB_STATE_EXHAUSTED {
		planned.State = storagev1.JobState_JOB_STATE_ACTIVE
	}
	return res
}

func exactKeysRefusal(exact settings.ExactKeys, want *storagev1.CreateJob, j *storagev1.Job) *result.Refusal {
	if j == nil {
		return exact.CreateRefusal(want)
	}
	return exact.ChangeRefusal(want.JobId, j.Template, want.Template)
}

// planOver returns the outcome that a put would have on an existing job.
func (v *JobView) planOver(r rows.Reader, want *storagev1.CreateJob, level uint32) result.Result {
	isDead := v.Execution.GetState() == storagev1.ExecutionState_EXECUTION_STATE_DEAD
	isChangeable := isDead || !series.IsOneShot(v.Job) || v.Execution == nil || v.NextMS != 0 || IsUnstarted(r, v.Execution)
	if spec.SameDefinition(want, v.Job) && !(isChangeable && spec.UnhashedRetryDiffers(want, v.Job.Template)) {
		return result.Result{Put: storagev1.PutOutcome_PUT_OUTCOME_UNCHANGED}
	}
	if series.IsOneShot(v.Job) == series.Recurs(want.Schedule) {
		return result.Result{Refusal: spec.KindRefusal()}
	}
	fields := append(spec.JobDifference(want, v.Job, spec.StillScheduled(want.Schedule, v.Job, level)),
		spec.TemplateDifference(want.Template, v.Job.Template, v.Payload)...)
	switch {
	case len(fields) == 0:
		return result.Result{Put: storagev1.PutOutcome_PUT_OUTCOME_UNCHANGED}
	case isDead:
		if r := spec.DeadUpdateRefusal(v.Execution, fields, want.Template); r != nil {
			return result.Result{Refusal: r}
		}
	case IsUnstarted(r, v.Execution):
		if slices.Contains(fields, "schedule") {
			return result.Result{Refusal: spec.DueRefusal()}
		}
	case series.IsOneShot(v.Job) && v.State == storagev1.JobState_JOB_STATE_EXHAUSTED:
		return result.Result{Refusal: spec.FiredRefusal(level)}
	}
	return result.Result{Put: storagev1.PutOutcome_PUT_OUTCOME_CHANGED}
}

// planRevival reactivates an exhausted job that regains a run.
func planRevival(j *storagev1.Job, nowMS int64) {
	if j.State != storagev1.JobState_JOB_STATE_EXHAUSTED || series.IsOneShot(j) {
		return
	}
	next, ok := series.Next(j, max(j.WatermarkMs, nowMS-series.Offset(j)))
	if ok || series.ExceedsHorizon(j) {
		j.State, j.NextMs = storagev1.JobState_JOB_STATE_ACTIVE, next
	}
}

// planNext sets the job's next time, if it is known, and reports whether the job may
// fire again.
func planNext(j *storagev1.Job, want *storagev1.CreateJob, nowMS int64) bool {
	if series.IsOneShot(j) {
		j.NextMs = 0
		if at := j.Schedule.GetAtMs(); at > nowMS {
			j.NextMs = at
		}
		return true
	}
	if j.Schedule.Cron != nil {
		j.Horizon = series.UsableHorizon(want.Horizon, want.HorizonFromMs, nowMS)
	}
	first, ok := series.First(j, nowMS)
	if j.NextMs = first; !ok {
		j.NextMs = 0
	}
	return ok || series.ExceedsHorizon(j)
}
