package jobs

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Triggers runs jobs outside their schedules.
type Triggers struct {
	Tx       *txn.Tx
	Settings *settings.Cache
	Records  *jobstore.Records
	Status   *jobstore.Status
	Starter  *executions.Starter
}

// Trigger makes one execution of a job now, apart from its schedule. A trigger of a paused job is accepted and held.
func (tr *Triggers) Trigger(c *storagev1.TriggerJob) result.Result {
	if r := spec.ValidJobName(c.Tenant, c.JobId); r != nil {
		return result.Result{Refusal: r}
	}
	if c.Discriminator == "" || !bound.IsName(c.Discriminator) {
		return result.Result{Refusal: result.Invalid("discriminator", "malformed")}
	}
	if first, ok := tr.Records.Replay(keys.MethodTrigger, c.Tenant, c.JobId, c.Discriminator, c.Hash, func(*storagev1.IdempotencyRecord) []string {
		return []string{"body"}
	}); ok {
		if first.Refusal == nil {
			first.Items = []result.Item{{Duplicate: true}}
		}
		return first
	}
	key := keys.Job(c.Tenant, c.JobId)
	j := rows.JobAt(tr.Tx, key)
	if j == nil || j.State == storagev1.JobState_JOB_STATE_DELETED {
		return result.Result{Refusal: result.Refuse(result.NotFound, "no job %q", c.JobId)}
	}
	if tr.Settings.TenantGone(c.Tenant) {
		return result.Result{Refusal: result.Refuse(result.FailedPrecondition, "tenant %q is deleted", c.Tenant)}
	}
	if j.Sequence != nil {
		return result.Result{Refusal: spec.SequenceRefusal("id", "triggered")}
	}
	t := tr.template(c, j)
	if t == nil {
		return result.Result{Refusal: result.Refuse(result.FailedPrecondition,
			"the one-shot job is in progress; it can be triggered only after it ends")}
	}
	if r := keyRefusal(j, t, "id", "triggered"); r != nil {
		return result.Result{Refusal: r}
	}
	if r := cmp.Or(tr.Settings.NewWorkRefusal(c.OverQuota, t.Queue), tr.Settings.StepDrainRefusal(t)); r != nil {
		return result.Result{Refusal: r}
	}
	if r := strictTriggerRefusal(j); r != nil {
		return result.Result{Refusal: r}
	}
	strict := series.IsStrict(j)
	if strict {
		j.LiveMs = append(j.LiveMs, tr.Tx.Meta.ClockMs)
	}
	if !j.Triggered || strict {
		j.Triggered = true
		tr.Tx.PutJob(key, j)
	}
	e := &storagev1.Execution{
		Tenant: c.Tenant, JobId: c.JobId, Incarnation: j.Incarnation, JobVersion: j.Version,
		Kind: storagev1.ExecutionKind_EXECUTION_KIND_TRIGGER, NominalMs: tr.Tx.Meta.ClockMs, Discriminator: c.Discriminator,
		Template: t, Blocks: strict, Tracked: strict,
	}
	id := keys.ExecutionID(e)
	tr.Tx.Meta.FiredTotal++
	tr.Status.MarkPaused(c.Tenant, c.JobId, j)
	tr.Starter.Admit(e, nil)
	tr.Records.Put(keys.MethodTrigger, c.Tenant, c.JobId, c.Discriminator, &storagev1.IdempotencyRecord{Hash: c.Hash, ExecutionId: id})
	return result.Result{ExecutionID: id, Items: []result.Item{{}}}
}

// template returns the template for a triggered execution, or nil while a
// one-shot job's execution is ready, running or waiting for a retry.
func (tr *Triggers) template(c *storagev1.TriggerJob, j *storagev1.Job) *storagev1.Template {
	if t := search.TemplateOf(tr.Tx, c.Tenant, c.JobId, j); t != nil {
		return t
	}
	f := search.NewFinder(tr.Tx, bound.MaxFindRows)
	id := keys.OneShotIdentity(c.Tenant, c.JobId, j)
	if e, _ := f.Dead(&id); e != nil {
		return rows.JobTemplate(e)
	}
	if e, _ := f.Ended(&id); e != nil {
		return e.Template
	}
	return nil
}

// strictTriggerRefusal refuses a trigger that would overlap another run of a strict job.
func strictTriggerRefusal(j *storagev1.Job) *result.Refusal {
	if !series.IsStrict(j) || len(j.LiveMs) == 0 {
		return nil
	}
	return result.Refuse(result.FailedPrecondition,
		"the job has an unfinished execution and its overlap policy allows only one; "+
			"trigger it when that has ended, or cancel that execution")
}
