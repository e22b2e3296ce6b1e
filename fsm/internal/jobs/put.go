package jobs

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/result"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/search"
	"github.com/carillon-scheduler/carillon/fsm/internal/series"
	"github.com/carillon-scheduler/carillon/fsm/internal/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Put creates a job or updates the fields that differ from its definition, if any.
// A paused job stays paused.
func (cr *Creator) Put(c *storagev1.PutJob) result.Result {
	want := c.Job
	if want == nil {
		return result.Result{Refusal: result.Invalid("job", "missing")}
	}
	if r := spec.ValidCreate(want); r != nil {
		return result.Result{Refusal: r}
	}
	if !bound.IsName(c.IdempotencyKey) {
		return result.Result{Refusal: result.Invalid("idempotency_key", "malformed")}
	}
	if first, ok := cr.records.Replay(keys.MethodPut, want.Tenant, want.JobId, c.IdempotencyKey, c.Hash,
		func(rec *storagev1.IdempotencyRecord) []string {
			return spec.PutDifference(want, rec)
		}); ok {
		return first
	}
	key := keys.Job(want.Tenant, want.JobId)
	j := rows.JobAt(cr.tx, key)
	if j != nil && j.State == storagev1.JobState_JOB_STATE_DELETED {
		j = nil
	}
	if r := spec.PutRefusal(c, j); r != nil {
		return result.Result{Refusal: r}
	}
	var res result.Result
	if j == nil {
		res = cr.putNew(want)
	} else {
		res = cr.putOver(want, j)
	}
	if res.Refusal != nil {
		return res
	}
	if res.Put != storagev1.PutOutcome_PUT_OUTCOME_UNCHANGED {
		j = rows.JobAt(cr.tx, key)
		j.PutHash = want.Hash
		cr.tx.Put(key, j)
	}
	cr.records.Put(keys.MethodPut, want.Tenant, want.JobId, c.IdempotencyKey, &storagev1.IdempotencyRecord{
		Hash: c.Hash, Job: res.Job, Put: res.Put,
	})
	return res
}

func (cr *Creator) putNew(want *storagev1.CreateJob) result.Result {
	if item := cr.createJob(want); item.Refusal != nil {
		return result.Result{Refusal: item.Refusal}
	}
	j := rows.ReadJob(cr.tx, want.Tenant, want.JobId)
	return result.Result{Job: jobForResponse(j, search.TemplateOf(cr.tx, want.Tenant, want.JobId, j)), Put: storagev1.PutOutcome_PUT_OUTCOME_CREATED}
}

// putOver updates an existing job to match want. A one-shot job that can no longer
// be changed has no template left to compare, so it counts as unchanged only if an
// identical request last defined it.
func (cr *Creator) putOver(want *storagev1.CreateJob, j *storagev1.Job) result.Result {
	t := search.TemplateOf(cr.tx, want.Tenant, want.JobId, j)
	unchanged := result.Result{Job: jobForResponse(j, t), Put: storagev1.PutOutcome_PUT_OUTCOME_UNCHANGED}
	if _, due := search.Unstarted(cr.tx, cr.tx.Meta.Level, want.Tenant, want.JobId, j); due != nil {
		t, unchanged.Job = due.Template, dueJobForResponse(j, due.Template)
	}
	if spec.SameDefinition(want, j) && !(cr.tx.HasJobFeatures() && spec.MaxDelayDiffers(want, t)) {
		return unchanged
	}
	switch {
	case series.IsOneShot(j) == series.Recurs(want.Schedule):
		return result.Result{Refusal: spec.KindRefusal()}
	case t == nil:
		return result.Result{Refusal: spec.FiredRefusal(cr.tx.Meta.Level)}
	}
	var fields []string
	for _, field := range cr.definitionDifference(want, j, t, spec.StillScheduled(want.Schedule, j)) {
		if field = spec.UpdatedAs(field); !slices.Contains(fields, field) {
			fields = append(fields, field)
		}
	}
	if len(fields) == 0 {
		return unchanged
	}
	res := cr.updater.Update(spec.UpdateFrom(want, want.JobId, fields))
	if res.Refusal == nil {
		res.Put = storagev1.PutOutcome_PUT_OUTCOME_CHANGED
	}
	return res
}
