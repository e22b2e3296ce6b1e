package fsm

import (
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// putJob creates a job or updates the fields that differ from its definition, if any.
// A paused job stays paused.
func (a *apply) putJob(c *storagev1.PutJob) Result {
	want := c.Job
	if want == nil {
		return Result{Refusal: refuseField("job", "missing")}
	}
	if r := validCreate(want); r != nil {
		return Result{Refusal: r}
	}
	if !isName(c.IdempotencyKey) {
		return Result{Refusal: refuseField("idempotency_key", "malformed")}
	}
	if first, ok := a.recordedResult(methodPut, want.Tenant, want.JobId, c.IdempotencyKey, c.Hash, func(rec *storagev1.IdempotencyRecord) []string {
		return putDifference(want, rec)
	}); ok {
		return first
	}
	key := JobKey(want.Tenant, want.JobId)
	j := getJob(a.s, key)
	if j != nil && j.State == storagev1.JobState_JOB_STATE_DELETED {
		j = nil
	}
	if r := putRefusal(c, j); r != nil {
		return Result{Refusal: r}
	}
	var res Result
	if j == nil {
		res = a.putNew(want)
	} else {
		res = a.putOver(want, j)
	}
	if res.Refusal != nil {
		return res
	}
	if res.Put != storagev1.PutOutcome_PUT_OUTCOME_UNCHANGED {
		j = getJob(a.s, key)
		j.PutHash = want.Hash
		a.s.Set(key, mustEncode(j.MarshalVT()))
	}
	a.putRecord(methodPut, want.Tenant, want.JobId, c.IdempotencyKey, &storagev1.IdempotencyRecord{
		Hash: c.Hash, Job: res.Job, Put: res.Put,
	})
	return res
}

func (a *apply) putNew(want *storagev1.CreateJob) Result {
	if item := a.createJob(want); item.Refusal != nil {
		return Result{Refusal: item.Refusal}
	}
	j := ReadJob(a.s, want.Tenant, want.JobId)
	return Result{Job: jobForResponse(j, templateOf(a.s, want.Tenant, want.JobId, j)), Put: storagev1.PutOutcome_PUT_OUTCOME_CREATED}
}

// putOver updates an existing job to match want. A one-shot job that can no longer
// be changed has no template left to compare, so it counts as unchanged only if an
// identical request last defined it.
func (a *apply) putOver(want *storagev1.CreateJob, j *storagev1.Job) Result {
	t := templateOf(a.s, want.Tenant, want.JobId, j)
	unchanged := Result{Job: jobForResponse(j, t), Put: storagev1.PutOutcome_PUT_OUTCOME_UNCHANGED}
	if _, due := a.unstarted(want.Tenant, want.JobId, j); due != nil {
		t, unchanged.Job = due.Template, dueJobForResponse(j, due.Template)
	}
	if sameDefinition(want, j) && !(a.hasJobFeatures() && maxDelayDiffers(want, t)) {
		return unchanged
	}
	switch {
	case isOneShot(j) == recurs(want.Schedule):
		return Result{Refusal: kindRefusal()}
	case t == nil:
		return Result{Refusal: firedRefusal(a.meta.Level)}
	}
	var fields []string
	for _, field := range a.definitionDifference(want, j, t, stillScheduled(want.Schedule, j)) {
		if field = updatedAs(field); !slices.Contains(fields, field) {
			fields = append(fields, field)
		}
	}
	if len(fields) == 0 {
		return unchanged
	}
	res := a.updateJob(updateFrom(want, want.JobId, fields))
	if res.Refusal == nil {
		res.Put = storagev1.PutOutcome_PUT_OUTCOME_CHANGED
	}
	return res
}

// templateOf returns the job's template from its own row or its timer, or nil for a
// one-shot job that has fired.
func templateOf(r Reader, tenant, jobID string, j *storagev1.Job) *storagev1.Template {
	if j.Template != nil {
		return j.Template
	}
	_, e := findWaiting(r, tenant, jobID, j)
	return e.GetTemplate()
}

// stillScheduled reports whether s is the job's current schedule. A delay is counted
// from the job's creation; a delay set by a later put is recognized only by the put's
// hash.
func stillScheduled(s *storagev1.Schedule, j *storagev1.Job) bool {
	if s.GetDelayMs() != 0 {
		return isOneShot(j) && j.Schedule.GetAtMs() == j.CreatedMs+s.DelayMs
	}
	return sameSchedule(s, j)
}

// putDifference lists the fields in which a put differs from the one recorded for its
// key. Records do not store payloads.
func putDifference(want *storagev1.CreateJob, rec *storagev1.IdempotencyRecord) []string {
	have := rec.Job.GetTemplate()
	fields := jobDifference(want, rec.Job, sameSchedule(want.Schedule, rec.Job))
	fields = append(fields, templateDifference(want.Template, have, want.Template.GetPayload())...)
	if len(fields) == 0 {
		fields = []string{"payload"}
	}
	return fields
}
