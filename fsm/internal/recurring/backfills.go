package recurring

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Backfills creates executions for past occurrences of a job, as a task.
type Backfills struct {
	Tx       *txn.Tx
	Settings *settings.Cache
	Status   *jobstore.Status
	Events   *events.Log
	Tasks    *tasks.Registry
	Starter  *executions.Starter
}

// Start starts a backfill of a recurring job's occurrences in a time range. It
// uses the job's current schedule, and each execution gets the job's settings at the
// time it is created. Repeating the request returns the existing task.
func (bf *Backfills) Start(c *storagev1.StartBackfill) result.Result {
	if r := bf.validate(c); r != nil {
		return result.Result{Refusal: r}
	}
	j := rows.ReadJob(bf.Tx, c.Tenant, c.JobId)
	if j == nil || j.State == storagev1.JobState_JOB_STATE_DELETED || bf.Settings.TenantGone(c.Tenant) {
		return result.Result{Refusal: result.Refuse(result.NotFound, "no job %q", c.JobId)}
	}
	id := BackfillTaskID(c.Tenant, c.JobId, j.Incarnation, c.Id)
	if old := rows.ReadTask(bf.Tx, id); old != nil {
		if bytes.Equal(old.Backfill.GetHash(), c.Hash) {
			bf.Tx.Meta.DuplicatesTotal++
			return result.Result{Task: old}
		}
		bf.Tx.Meta.ConflictsTotal++
		return result.Result{Refusal: result.Conflict(backfillDifference(c, old.Backfill),
			"backfill %q already exists with different parameters", c.Id)}
	}
	switch {
	case series.IsOneShot(j):
		return result.Result{Refusal: result.Refuse(result.FailedPrecondition, "a one-shot job cannot be backfilled; trigger it instead")}
	case j.Schedule.Cron != nil && c.ExpectedVersion != j.Version:
		return result.Result{Refusal: result.Refuse(result.Moved, "the job is at version %d", j.Version)}
	}
	if r := cmp.Or(bf.Settings.NewWorkRefusal(c.OverQuota, j.Template.GetQueue()), bf.Settings.StepDrainRefusal(j.Template)); r != nil {
		return result.Result{Refusal: r}
	}
	if e := j.Schedule.Every; e != nil {
		if n := series.CountEvery(e, c.FromMs-1, c.ToMs); n > uint64(c.Max) {
			return result.Result{Refusal: result.Invalid("max_occurrences", "is %d, and the range has %d", c.Max, n)}
		}
	}
	t := &storagev1.Task{
		Id: id, Kind: storagev1.TaskKind_TASK_KIND_BACKFILL, Filter: &storagev1.Filter{Tenant: c.Tenant, JobId: c.JobId},
		CreatedMs: bf.Tx.Meta.ClockMs, UpdatedMs: bf.Tx.Meta.ClockMs,
		Origin: bf.Events.StoredOrigin(bf.Events.CurrentOrigin()),
		Backfill: &storagev1.Backfill{
			Id: c.Id, Hash: c.Hash, Incarnation: j.Incarnation, Schedule: j.Schedule, FromMs: c.FromMs, ToMs: c.ToMs, Max: c.Max,
			InTurn: c.InTurn, HasPriority: c.HasPriority, Priority: c.Priority, HandedMs: c.FromMs - 1,
		},
	}
	return result.Result{Task: bf.Tasks.Start(t)}
}

func (bf *Backfills) validate(c *storagev1.StartBackfill) *result.Refusal {
	if r := spec.ValidJobName(c.Tenant, c.JobId); r != nil {
		return r
	}
	most := uint32(bound.MaxBackfill)
	if c.InTurn {
		most = bound.MaxBackfillInTurn
	}
	switch {
	case !bound.IsID(c.Id):
		return result.Invalid("backfill_id", "malformed")
	case len(c.Hash) == 0:
		return result.Invalid("hash", "missing")
	case !bound.IsInstant(c.FromMs) || c.FromMs > c.ToMs:
		return result.Invalid("from", "out of range")
	case c.ToMs > bf.Tx.Stamp:
		return result.Invalid("to", "is in the future")
	case c.Max == 0 || c.Max > most:
		return result.Invalid("max_occurrences", "is %d; it must be 1 to %d", c.Max, most)
	case c.Priority > bound.MaxPriority:
		return result.Invalid("priority", "more than %d", bound.MaxPriority)
	}
	return nil
}

// Cancel stops a backfill from creating further executions.
func (bf *Backfills) Cancel(c *storagev1.CancelBackfill) result.Result {
	if r := spec.ValidJobName(c.Tenant, c.JobId); r != nil {
		return result.Result{Refusal: r}
	}
	j := rows.ReadJob(bf.Tx, c.Tenant, c.JobId)
	t := rows.ReadTask(bf.Tx, BackfillTaskID(c.Tenant, c.JobId, j.GetIncarnation(), c.Id))
	if j == nil || t == nil {
		return result.Result{Refusal: result.Refuse(result.NotFound, "no backfill %q of job %q", c.Id, c.JobId)}
	}
	if !t.Finished {
		t.UpdatedMs = bf.Tx.Meta.ClockMs
		t.Backfill.Cancelled = true
		EndBackfill(t)
		bf.Tasks.Put(t)
	}
	return result.Result{Task: t}
}

// Step processes up to limit further occurrences. They are computed here for
// an interval schedule and supplied by the leader's expander for a cron schedule. A
// step that does not continue from the previous one is ignored. more reports whether
// occurrences remain.
func (bf *Backfills) Step(t *storagev1.Task, c *storagev1.StepTask, limit int) (more bool) {
	b := t.Backfill
	instants, handedMS := c.InstantsMs, c.ToMs
	if b.HandedMs >= b.ToMs {
		return false
	}
	if b.Schedule.Every != nil {
		instants, handedMS = series.GridAfter(b.Schedule.Every, b.HandedMs, b.ToMs, limit)
	} else if !continuesBackfill(b, c, limit) {
		return true
	}
	j := bf.jobOf(t)
	if j == nil || t.SeenCount+uint64(len(instants)) > uint64(b.Max) {
		// The job is gone, or the occurrences were counted with different time zone
		// data and now exceed the maximum.
		EndBackfill(t)
		return false
	}
	b.HandedMs = handedMS
	t.SeenCount += uint64(len(instants))
	if b.InTurn {
		b.PendingMs = append(b.PendingMs, instants...)
	} else {
		for _, at := range instants {
			bf.createExecution(t, j, at)
		}
	}
	bf.advance(t, j)
	return b.HandedMs < b.ToMs && !t.Finished
}

// jobOf is the job of a backfill; nil when it is gone.
func (bf *Backfills) jobOf(t *storagev1.Task) *storagev1.Job {
	f := t.Filter
	if bf.Settings.TenantGone(f.GetTenant()) {
		return nil
	}
	j := rows.ReadJob(bf.Tx, f.GetTenant(), f.GetJobId())
	if bf.Tx.HasJobFeatures() {
		// A task can cancel a backfill's execution in the middle of resuming the job,
		// whose stored row still says that it is paused.
		j = bf.Status.Job(f.GetTenant(), f.GetJobId())
	}
	if j == nil || j.State == storagev1.JobState_JOB_STATE_DELETED || j.Incarnation != t.Backfill.Incarnation {
		return nil
	}
	return j
}

// advance starts the next execution of a sequential backfill if none is live,
// and finishes the task when all have been created.
func (bf *Backfills) advance(t *storagev1.Task, j *storagev1.Job) {
	b := t.Backfill
	if len(b.PendingMs) > 0 && b.LiveMs == 0 {
		next := b.PendingMs[0]
		b.PendingMs, b.LiveMs = b.PendingMs[1:], next
		bf.createExecution(t, j, next)
	}
	if b.HandedMs >= b.ToMs && len(b.PendingMs) == 0 {
		EndBackfill(t)
	}
}

// createExecution creates the execution for one occurrence. A backfill has its own
// fairness key, so that its old occurrences do not go ahead of current work, and has
// no start deadline.
func (bf *Backfills) createExecution(t *storagev1.Task, j *storagev1.Job, nominal int64) {
	b := t.Backfill
	template := j.Template.CloneVT()
	template.FairnessKey, template.StartDeadlineMs = "backfill:"+b.Id, 0
	if b.HasPriority {
		template.Priority = b.Priority
	}
	t.DoneCount++
	bf.Tx.Meta.FiredTotal++
	bf.Status.MarkPaused(t.Filter.GetTenant(), t.Filter.GetJobId(), j)
	bf.Tx.Work++
	bf.Starter.Admit(&storagev1.Execution{
		Tenant: t.Filter.GetTenant(), JobId: t.Filter.GetJobId(), Incarnation: j.Incarnation, JobVersion: j.Version,
		Kind: storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL, NominalMs: nominal, Discriminator: b.Id, Template: template,
		Tracked: b.InTurn, ExtraRun: series.IsExclusive(j),
	}, nil)
}

// executionEnded continues a sequential backfill after e has ended.
func (bf *Backfills) executionEnded(e *storagev1.Execution) {
	t := rows.ReadTask(bf.Tx, BackfillTaskID(e.Tenant, e.JobId, e.Incarnation, e.Discriminator))
	if t == nil || t.Finished || t.Backfill.GetLiveMs() != e.NominalMs {
		return
	}
	t.UpdatedMs = bf.Tx.Meta.ClockMs
	t.Backfill.LiveMs = 0
	if j := bf.jobOf(t); j != nil {
		bf.advance(t, j)
	} else {
		EndBackfill(t)
	}
	bf.Tasks.Put(t)
}

// BackfillTaskID returns the task id of a backfill of one incarnation of a job.
func BackfillTaskID(tenant, jobID string, incarnation uint64, id string) string {
	return fmt.Sprintf("%s~%s~%s~%d~%s", keys.TaskBackfill, tenant, jobID, incarnation, id)
}

func backfillDifference(c *storagev1.StartBackfill, b *storagev1.Backfill) (fields []string) {
	for _, f := range [...]struct {
		name string
		same bool
	}{
		{"from", c.FromMs == b.FromMs}, {"to", c.ToMs == b.ToMs}, {"max_occurrences", c.Max == b.Max}, {"overlap", c.InTurn == b.InTurn},
		{"priority", c.HasPriority == b.HasPriority && c.Priority == b.Priority},
	} {
		if !f.same {
			fields = append(fields, f.name)
		}
	}
	return fields
}

func EndBackfill(t *storagev1.Task) {
	t.Backfill.PendingMs, t.Finished = nil, true
}

// continuesBackfill reports whether a step supplies the backfill's next occurrences.
func continuesBackfill(b *storagev1.Backfill, c *storagev1.StepTask, limit int) bool {
	if c.FromMs != b.HandedMs || c.ToMs <= c.FromMs || c.ToMs > b.ToMs || len(c.InstantsMs) > limit {
		return false
	}
	last := c.FromMs
	for _, at := range c.InstantsMs {
		if at <= last || at > c.ToMs {
			return false
		}
		last = at
	}
	return true
}
