// Package jobs applies the commands that create, update, pause, trigger and delete jobs. Its parts
// belong to one fsm.Machine and are not safe for concurrent use.
package jobs

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/recurring"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/runs"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Creator stores the definition in a create or a put, as a new job or in place of an old one.
type Creator struct {
	Tx         *txn.Tx
	Settings   *settings.Cache
	Records    *jobstore.Records
	Payloads   *jobstore.Payloads
	Events     *events.Log
	Tasks      *tasks.Registry
	Executions *executions.Store
	Scheduler  *recurring.Scheduler
	Updater    *Updater
	UniqueKeys *UniqueKeys
	Sequences  *runs.Sequences

	// Scratch space. Rows are encoded from these and never refer to them.
	job       storagev1.Job
	execution storagev1.Execution
}

// Create creates a batch of jobs.
func (cr *Creator) Create(c *storagev1.CreateJobs) result.Result {
	if len(c.Items) > bound.MaxBatch {
		return result.Result{Refusal: result.Invalid("items", "more than %d", bound.MaxBatch)}
	}
	if cr.Tx.HasJobFeatures() && CountKeyed(c.Items) > bound.MaxKeyedBatch {
		return result.Result{Refusal: result.Invalid("items", "more than %d with a unique or debounce key", bound.MaxKeyedBatch)}
	}
	items := make([]result.Item, len(c.Items))
	cr.Tx.Effects.Timers = slices.Grow(cr.Tx.Effects.Timers, len(items))
	cr.Tx.ExpectTimerChanges(len(items))
	refused := refusedSequences{}
	for i, item := range c.Items {
		switch {
		case item.Template.GetSequence() != nil:
			items[i] = cr.createInSequence(item, refused)
		case spec.IsKeyed(item) && cr.Tx.HasJobFeatures():
			items[i] = cr.createKeyed(item)
		default:
			items[i] = cr.createJob(item)
		}
	}
	return result.Result{Items: items}
}

// createJob creates a job. The job's row doubles as the idempotency record: while it
// exists, a retry gets the original receipt. A retry with an idempotency key gets it
// from the tombstone too.
func (cr *Creator) createJob(c *storagev1.CreateJob) result.Item { return cr.createWithParent(c, nil) }

// CreateChild creates a one-shot job that reports its outcome to a journal. That journal detects retries, so the job must be new.
func (cr *Creator) CreateChild(c *storagev1.CreateJob, parent *storagev1.Parent) *result.Refusal {
	item := cr.createWithParent(c, parent)
	if item.Duplicate {
		return result.Refuse(result.AlreadyExists, "job %q exists but is not in its parent's journal; delete it to start the child again", c.JobId)
	}
	return item.Refusal
}

func (cr *Creator) createWithParent(c *storagev1.CreateJob, parent *storagev1.Parent) result.Item {
	if r := spec.ValidCreate(c); r != nil {
		return result.Item{Refusal: r}
	}
	key := keys.Job(c.Tenant, c.JobId)
	old := rows.JobAt(cr.Tx, key)
	if old != nil {
		if item, ok := cr.displacedReceipt(c); ok {
			return item
		}
		exists := old.State != storagev1.JobState_JOB_STATE_DELETED
		sameKey := c.KeyHash != 0 && c.KeyHash == old.CreateKey
		switch {
		case (exists || sameKey) && spec.IsHashOf(old.CreateHash, c):
			cr.Tx.Meta.DuplicatesTotal++
			item := receipt(old)
			item.Duplicate = true
			return item
		case exists || sameKey:
			cr.Tx.Meta.ConflictsTotal++
			return result.Item{Refusal: cr.createConflict(c, old)}
		}
		// A different request with the id of a deleted job creates a new job.
	}
	// A redirect precedes every refusal, because the other id may have a receipt.
	exact := cr.Settings.ExactKeys(cr.Tx.Meta.Level)
	if r := cmp.Or(cr.redirect(exact, c), cr.deadlineRefusal(c), exact.CreateRefusal(c)); r != nil {
		return result.Item{Refusal: r}
	}
	if cr.Settings.TenantGone(c.Tenant) {
		return result.Item{Refusal: result.Refuse(result.FailedPrecondition, "tenant %q is deleted", c.Tenant)}
	}
	if r := cr.admissionRefusal(c, parent != nil); r != nil {
		return result.Item{Refusal: r}
	}
	schedule, r := spec.ResolveSchedule(c.Schedule, nil, cr.Tx.Stamp)
	if r != nil {
		return result.Item{Refusal: r}
	}
	cr.Tx.Meta.Incarnation++
	j := &cr.job
	j.Reset()
	j.Version, j.Incarnation, j.State = 1, cr.Tx.Meta.Incarnation, storagev1.JobState_JOB_STATE_ACTIVE
	j.CreateHash, j.CreateKey, j.CreatedMs, j.Parent = c.Hash, c.KeyHash, cr.Tx.Meta.ClockMs, parent
	spec.DefineJob(j, c, schedule)
	if cr.Tx.HasJobFeatures() {
		j.UniqueKey, j.DebounceKey = c.UniqueKey, c.DebounceKey
		noteHandler(cr.Tx, j, c.Template)
	}
	if c.Paused {
		j.State = storagev1.JobState_JOB_STATE_PAUSED
	}
	if r := cr.placeNewJob(j, c); r != nil {
		cr.Tx.Meta.Incarnation--
		return result.Item{Refusal: r}
	}
	if old != nil {
		cr.keepReceipt(c.Tenant, c.JobId, old)
		if cr.Tx.Meta.Level >= bound.DueOrderLevel { // the deleted job may still have ready executions
			j.FormerOffsetsMs = series.FormerOffsets(old, j.Schedule)
		}
	}
	cr.Tx.PutJob(key, j)
	cr.Tx.Meta.Jobs++
	cr.Tx.Meta.AcceptedTotal++
	cr.Tx.IndexJob(key, j)
	cr.Events.EmitJob(storagev1.EventType_EVENT_TYPE_JOB_CREATED, c.Tenant, c.JobId, j).NominalMs = series.FirstNominal(j)
	if c.Paused {
		cr.Events.EmitJob(storagev1.EventType_EVENT_TYPE_JOB_PAUSED, c.Tenant, c.JobId, j)
	}
	return receipt(j)
}

// admissionRefusal refuses a job that has no receipt. A child continues accepted work, so a draining queue takes it.
func (cr *Creator) admissionRefusal(c *storagev1.CreateJob, isChild bool) *result.Refusal {
	if isChild && c.OverQuota == "" {
		return cr.dependencyRefusal(c)
	}
	return cmp.Or(cr.Settings.NewWorkRefusal(c.OverQuota, c.Template.GetQueue()), cr.dependencyRefusal(c), cr.Settings.StepDrainRefusal(c.Template))
}

// placeNewJob decides the first occurrence and puts its timer and the template where they belong.
func (cr *Creator) placeNewJob(j *storagev1.Job, c *storagev1.CreateJob) *result.Refusal {
	if series.IsOneShot(j) {
		t := cr.Payloads.Store(c.Template, c.Tenant, c.JobId, j)
		rows.SetStream(j, t)
		if c.Paused {
			j.Template = t
			cr.Sequences.Join(search.PausedOneShot(keys.JobRef{Tenant: c.Tenant, JobID: c.JobId}, j))
			return nil
		}
		e := &cr.execution
		e.Reset()
		e.Tenant, e.JobId, e.Incarnation, e.JobVersion = c.Tenant, c.JobId, j.Incarnation, j.Version
		e.Kind, e.NominalMs, e.OneShot = storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, j.Schedule.AtMs, true
		e.Template, e.Parent = t, j.Parent
		e.Late = cr.Tx.IsMissedDespiteDeferral(e.NominalMs)
		cr.Executions.PutWaiting(e)
		cr.Sequences.Join(e)
		return nil
	}
	spec.DefineRecurring(j, c)
	if j.Schedule.Cron != nil {
		j.Horizon = series.UsableHorizon(c.Horizon, c.HorizonFromMs, cr.Tx.Stamp)
		series.NoteZone(cr.Tx.Meta, j.Horizon)
	}
	first, ok := series.First(j, cr.Tx.Stamp)
	switch {
	case ok:
		j.FirstMs, j.WatermarkMs = first, min(first-1, cr.Tx.Stamp)
	case series.ExceedsHorizon(j):
		j.WatermarkMs = cr.Tx.Stamp
	default:
		return result.Invalid("schedule", "has no future occurrences")
	}
	if r := cr.Scheduler.AdoptPredecessors(c.Tenant, c.JobId, j); r != nil {
		return r
	}
	j.Template = cr.Payloads.Store(c.Template, c.Tenant, c.JobId, j)
	if !c.Paused {
		cr.Scheduler.Rearm(c.Tenant, c.JobId, j, 0)
	}
	return nil
}

// createConflict refuses to create a job that a different request already created, and
// lists the fields that differ from its current definition.
func (cr *Creator) createConflict(c *storagev1.CreateJob, j *storagev1.Job) *result.Refusal {
	t := search.TemplateOf(cr.Tx, c.Tenant, c.JobId, j)
	// Pins are not part of a request's hash, so they never cause a conflict.
	fields := cr.definitionDifference(spec.KeepDefaults(c, j, t, nil), j, t, spec.SameSchedule(c.Schedule, j))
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
		payload, _ = cr.Tx.Get(keys.Blob(c.Tenant, c.JobId, j.Incarnation, t.BlobVersion))
	}
	return append(fields, spec.TemplateDifference(c.Template, t, payload)...)
}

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
	if first, ok := cr.Records.Replay(keys.MethodPut, want.Tenant, want.JobId, c.IdempotencyKey, c.Hash,
		func(rec *storagev1.IdempotencyRecord) []string {
			return spec.PutDifference(want, rec)
		}); ok {
		return first
	}
	key := keys.Job(want.Tenant, want.JobId)
	j := rows.JobAt(cr.Tx, key)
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
	res.Job.QueueRetry = cr.Settings.Retry(res.Job.Template, cr.Tx.Meta.Level)
	if res.Put != storagev1.PutOutcome_PUT_OUTCOME_UNCHANGED {
		j = rows.JobAt(cr.Tx, key)
		j.PutHash = want.Hash
		cr.Tx.PutJob(key, j)
	}
	cr.Records.Put(keys.MethodPut, want.Tenant, want.JobId, c.IdempotencyKey, &storagev1.IdempotencyRecord{
		Hash: c.Hash, Job: res.Job, Put: res.Put,
	})
	return res
}

func (cr *Creator) putNew(want *storagev1.CreateJob) result.Result {
	if item := cr.createJob(want); item.Refusal != nil {
		return result.Result{Refusal: item.Refusal}
	}
	j := rows.ReadJob(cr.Tx, want.Tenant, want.JobId)
	return result.Result{Job: jobForResponse(j, search.TemplateOf(cr.Tx, want.Tenant, want.JobId, j)), Put: storagev1.PutOutcome_PUT_OUTCOME_CREATED}
}

// putOver updates an existing job to match want. A one-shot job that can no longer
// be changed has no template left to compare, so it counts as unchanged only if an
// identical request last defined it.
func (cr *Creator) putOver(want *storagev1.CreateJob, j *storagev1.Job) result.Result {
	t := search.TemplateOf(cr.Tx, want.Tenant, want.JobId, j)
	unchanged := result.Result{Job: jobForResponse(j, t), Put: storagev1.PutOutcome_PUT_OUTCOME_UNCHANGED}
	if _, due := cr.Executions.Unstarted(want.Tenant, want.JobId, j); due != nil {
		t, unchanged.Job = due.Template, dueJobForResponse(j, due.Template)
	}
	if _, dead := search.DeadOneShot(cr.Tx, cr.Tx.Meta.Level, want.Tenant, want.JobId, j); dead != nil {
		t = rows.JobTemplate(dead)
		unchanged.Job = dueJobForResponse(j, t)
	}
	want = spec.KeepDefaults(want, j, t, cr.Settings.Retry(want.Template, cr.Tx.Meta.Level))
	if spec.SameDefinition(want, j) && !(cr.Tx.HasJobFeatures() && spec.UnhashedRetryDiffers(want, t)) {
		return unchanged
	}
	switch {
	case series.IsOneShot(j) == series.Recurs(want.Schedule):
		return result.Result{Refusal: spec.KindRefusal()}
	case t == nil:
		return result.Result{Refusal: spec.FiredRefusal(cr.Tx.Meta.Level)}
	}
	var fields []string
	for _, field := range cr.definitionDifference(want, j, t, spec.StillScheduled(want.Schedule, j, cr.Tx.Meta.Level)) {
		if field = spec.UpdatedAs(field); !slices.Contains(fields, field) {
			fields = append(fields, field)
		}
	}
	if len(fields) == 0 {
		return unchanged
	}
	res := cr.Updater.Update(spec.UpdateFrom(want, want.JobId, fields))
	if res.Refusal == nil {
		res.Put = storagev1.PutOutcome_PUT_OUTCOME_CHANGED
	}
	return res
}
