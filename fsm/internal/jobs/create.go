// Package jobs applies the commands that create, update, pause, trigger and delete jobs. Its parts
// belong to one fsm.Machine and are not safe for concurrent use.
package jobs

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/recurring"
	"github.com/carillon-scheduler/carillon/fsm/internal/result"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/search"
	"github.com/carillon-scheduler/carillon/fsm/internal/series"
	"github.com/carillon-scheduler/carillon/fsm/internal/settings"
	"github.com/carillon-scheduler/carillon/fsm/internal/spec"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Creator stores the definition in a create or a put, as a new job or in place of an old one.
type Creator struct {
	tx         *txn.Tx
	settings   *settings.Cache
	records    *jobstore.Records
	payloads   *jobstore.Payloads
	events     *events.Log
	tasks      *tasks.Registry
	executions *executions.Store
	scheduler  *recurring.Scheduler
	updater    *Updater
	uniqueKeys *UniqueKeys

	// Scratch space. Rows are encoded from these and never refer to them.
	job       storagev1.Job
	execution storagev1.Execution
}

func NewCreator(
	tx *txn.Tx, settings *settings.Cache, records *jobstore.Records, payloads *jobstore.Payloads, events *events.Log, tasks *tasks.Registry,
	executions *executions.Store, scheduler *recurring.Scheduler, updater *Updater, uniqueKeys *UniqueKeys,
) *Creator {
	return &Creator{
		tx: tx, settings: settings, records: records, payloads: payloads, events: events, tasks: tasks, executions: executions,
		scheduler: scheduler, updater: updater, uniqueKeys: uniqueKeys,
	}
}

// Create creates a batch of jobs.
func (cr *Creator) Create(c *storagev1.CreateJobs) result.Result {
	if len(c.Items) > bound.MaxBatch {
		return result.Result{Refusal: result.Invalid("items", "more than %d", bound.MaxBatch)}
	}
	if cr.tx.HasJobFeatures() && CountKeyed(c.Items) > bound.MaxKeyedBatch {
		return result.Result{Refusal: result.Invalid("items", "more than %d with a unique or debounce key", bound.MaxKeyedBatch)}
	}
	items := make([]result.Item, len(c.Items))
	cr.tx.Effects.Timers = slices.Grow(cr.tx.Effects.Timers, len(items))
	for i, item := range c.Items {
		if IsKeyed(item) && cr.tx.HasJobFeatures() {
			items[i] = cr.createKeyed(item)
		} else {
			items[i] = cr.createJob(item)
		}
	}
	return result.Result{Items: items}
}

// createJob creates a job. The job's row doubles as the idempotency record: while it
// exists, a retry gets the original receipt. A retry with an idempotency key gets it
// from the tombstone too.
func (cr *Creator) createJob(c *storagev1.CreateJob) result.Item {
	if r := spec.ValidCreate(c); r != nil {
		return result.Item{Refusal: r}
	}
	key := keys.Job(c.Tenant, c.JobId)
	if old := rows.Get[storagev1.Job](cr.tx, key); old != nil {
		exists := old.State != storagev1.JobState_JOB_STATE_DELETED
		sameKey := c.KeyHash != 0 && c.KeyHash == old.CreateKey
		switch {
		case (exists || sameKey) && bytes.Equal(old.CreateHash, c.Hash):
			cr.tx.Meta.DuplicatesTotal++
			item := receipt(old)
			item.Duplicate = true
			return item
		case exists || sameKey:
			cr.tx.Meta.ConflictsTotal++
			return result.Item{Refusal: cr.createConflict(c, old)}
		}
		// A different request with the id of a deleted job creates a new job.
	}
	if cr.settings.TenantGone(c.Tenant) {
		return result.Item{Refusal: result.Refuse(result.FailedPrecondition, "tenant %q is deleted", c.Tenant)}
	}
	if r := cr.settings.NewWorkRefusal(c.OverQuota, c.Template.GetQueue()); r != nil {
		return result.Item{Refusal: r}
	}
	schedule, r := spec.ResolveSchedule(c.Schedule, nil, cr.tx.Stamp)
	if r != nil {
		return result.Item{Refusal: r}
	}
	cr.tx.Meta.Incarnation++
	j := &cr.job
	j.Reset()
	j.Version, j.Incarnation, j.State = 1, cr.tx.Meta.Incarnation, storagev1.JobState_JOB_STATE_ACTIVE
	j.CreateHash, j.CreateKey, j.CreatedMs = c.Hash, c.KeyHash, cr.tx.Meta.ClockMs
	spec.DefineJob(j, c, schedule)
	if cr.tx.HasJobFeatures() {
		j.UniqueKey, j.DebounceKey = c.UniqueKey, c.DebounceKey
	}
	if c.Paused {
		j.State = storagev1.JobState_JOB_STATE_PAUSED
	}
	if r := cr.placeNewJob(j, c); r != nil {
		cr.tx.Meta.Incarnation--
		return result.Item{Refusal: r}
	}
	cr.tx.Put(key, j)
	cr.tx.Meta.Jobs++
	cr.tx.Meta.AcceptedTotal++
	cr.events.EmitJob(storagev1.EventType_EVENT_TYPE_JOB_CREATED, c.Tenant, c.JobId, j).NominalMs = series.FirstNominal(j)
	if c.Paused {
		cr.events.EmitJob(storagev1.EventType_EVENT_TYPE_JOB_PAUSED, c.Tenant, c.JobId, j)
	}
	return receipt(j)
}

// placeNewJob decides the first occurrence and puts its timer and the template where they belong.
func (cr *Creator) placeNewJob(j *storagev1.Job, c *storagev1.CreateJob) *result.Refusal {
	if series.IsOneShot(j) {
		t := cr.payloads.Store(c.Template, c.Tenant, c.JobId, j)
		rows.SetStream(j, t)
		if c.Paused {
			j.Template = t
			return nil
		}
		e := &cr.execution
		e.Reset()
		e.Tenant, e.JobId, e.Incarnation, e.JobVersion = c.Tenant, c.JobId, j.Incarnation, j.Version
		e.Kind, e.NominalMs, e.OneShot = storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, j.Schedule.AtMs, true
		e.Template = t
		cr.executions.PutWaiting(e)
		return nil
	}
	spec.DefineRecurring(j, c)
	if j.Schedule.Cron != nil {
		j.Horizon = series.UsableHorizon(c.Horizon, c.HorizonFromMs, cr.tx.Stamp)
		series.NoteZone(cr.tx.Meta, j.Horizon)
	}
	first, ok := series.First(j, cr.tx.Stamp)
	switch {
	case ok:
		j.FirstMs, j.WatermarkMs = first, min(first-1, cr.tx.Stamp)
	case series.ExceedsHorizon(j):
		j.WatermarkMs = cr.tx.Stamp
	default:
		return result.Invalid("schedule", "has no future occurrences")
	}
	if r := cr.scheduler.AdoptPredecessors(c.Tenant, c.JobId, j); r != nil {
		return r
	}
	j.Template = cr.payloads.Store(c.Template, c.Tenant, c.JobId, j)
	if !c.Paused {
		cr.scheduler.Rearm(c.Tenant, c.JobId, j, 0)
	}
	return nil
}

// createConflict refuses to create a job that a different request already created, and
// lists the fields that differ from its current definition.
func (cr *Creator) createConflict(c *storagev1.CreateJob, j *storagev1.Job) *result.Refusal {
	fields := cr.definitionDifference(c, j, search.TemplateOf(cr.tx, c.Tenant, c.JobId, j), spec.SameSchedule(c.Schedule, j))
	if len(fields) == 0 {
		// Every field that can still be compared is equal, but the request is a
		// different one.
		fields = []string{"idempotency_key"}
	}
	return result.Conflict(fields, "job %q was already created by a different request", c.JobId)
}

// definitionDifference names the fields in which a request differs from a job, and from its template if that is known.
func (cr *Creator) definitionDifference(c *storagev1.CreateJob, j *storagev1.Job, t *storagev1.Template, isScheduled bool) []string {
	fields := spec.JobDifference(c, j, isScheduled)
	if t == nil {
		return fields
	}
	payload := t.Payload
	if t.BlobVersion != 0 {
		payload, _ = cr.tx.Get(keys.Blob(c.Tenant, c.JobId, j.Incarnation, t.BlobVersion))
	}
	return append(fields, spec.TemplateDifference(c.Template, t, payload)...)
}

func receipt(j *storagev1.Job) result.Item {
	return result.Item{Incarnation: j.Incarnation, CreatedMS: j.CreatedMs, FirstMS: series.FirstNominal(j)}
}
