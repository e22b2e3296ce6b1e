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
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Updater changes, pauses and resumes jobs.
type Updater struct {
	Tx         *txn.Tx
	Timers     *txn.Timers
	Settings   *settings.Cache
	Records    *jobstore.Records
	Payloads   *jobstore.Payloads
	Status     *jobstore.Status
	Events     *events.Log
	Tasks      *tasks.Registry
	Executions *executions.Store
	Starter    *executions.Starter
	Verdicts   *recurring.Verdicts
	Scheduler  *recurring.Scheduler
	Releaser   *Releaser
	Mover      *Mover
}

// Update changes the named fields of a job. Existing executions keep the settings
// they were created with, except as update_executions.go describes.
func (up *Updater) Update(c *storagev1.UpdateJob) result.Result {
	if r := spec.ValidUpdate(c); r != nil {
		return result.Result{Refusal: r}
	}
	if r := cmp.Or(spec.ValidAtLevel(c.Fields, up.Tx.Meta.Level), spec.ValidOptionsAtLevel(c.Template, up.Tx.Meta.Level)); r != nil {
		return result.Result{Refusal: r}
	}
	if first, ok := up.Records.Replay(keys.MethodUpdate, c.Tenant, c.JobId, c.IdempotencyKey, c.Hash,
		func(rec *storagev1.IdempotencyRecord) []string {
			return spec.UpdateDifference(c, rec)
		}); ok {
		return first
	}
	key := keys.Job(c.Tenant, c.JobId)
	j := rows.JobAt(up.Tx, key)
	if j == nil || j.State == storagev1.JobState_JOB_STATE_DELETED {
		return result.Result{Refusal: result.Refuse(result.NotFound, "no job %q", c.JobId)}
	}
	if c.ExpectedVersion != 0 && c.ExpectedVersion != j.Version {
		return result.Result{Refusal: spec.VersionRefusal(j)}
	}
	u := &update{Updater: up, c: c, j: j}
	u.waitingKey, u.waiting = search.Waiting(up.Tx, c.Tenant, c.JobId, j)
	if u.waiting == nil && (u.hasTemplate() || u.has("schedule")) {
		u.dueKey, u.due = up.Executions.Unstarted(c.Tenant, c.JobId, j)
	}
	if u.template() == nil && (u.hasTemplate() || u.has("schedule")) {
		u.deadKey, u.dead = search.DeadOneShot(up.Tx, up.Tx.Meta.Level, c.Tenant, c.JobId, j)
	}
	u.oldTemplate = u.template()
	if r := u.check(); r != nil {
		return result.Result{Refusal: r}
	}
	up.Status.Open(c.Tenant, c.JobId, j)
	// If a pause has ended and its task has not reached this job yet, apply that
	// pause's catch-up policy before the update changes the job.
	up.Scheduler.Unpark(c.Tenant, c.JobId, j, up.Tasks.ResumePolicy(c.Tenant, j))
	u.closeOldSchedule()
	j.Version++
	j.UpdatedMs = up.Tx.Meta.ClockMs
	if slices.ContainsFunc(c.Fields, spec.IsDefinition) {
		j.PutHash = nil
	}
	u.run()
	up.Status.Close()
	up.Tx.PutJob(key, j)
	if j.NextMs != 0 && !j.Parked && u.hasTemplate() {
		up.Timers.AnnounceRecurring(series.TimerAt(j), c.Tenant, c.JobId, j)
	}
	u.readmitIfKindChanged()
	response := u.response()
	response.QueueRetry = up.Settings.Retry(response.Template, up.Tx.Meta.Level)
	up.Records.Put(keys.MethodUpdate, c.Tenant, c.JobId, c.IdempotencyKey, &storagev1.IdempotencyRecord{
		Hash: c.Hash, Job: response, Fields: c.Fields,
	})
	return result.Result{Job: response, Task: u.task}
}

// jobForResponse returns a copy of j for a response, with its template but without the
// payload.
func jobForResponse(j *storagev1.Job, t *storagev1.Template) *storagev1.Job {
	response := j.CloneVT()
	response.CreateHash, response.PutHash, response.PhaseMs = nil, nil, 0
	if t != nil {
		response.Template = t.CloneVT()
		response.Template.Payload = nil
	}
	return response
}

// update is the application of one UpdateJob.
type update struct {
	*Updater
	c *storagev1.UpdateJob
	j *storagev1.Job
	// The row of a one-shot that waits for its time.
	waitingKey []byte
	waiting    *storagev1.Execution
	// The row of a one-shot that is due but has not started, if the update would change it.
	dueKey []byte
	due    *storagev1.Execution
	// The row of a one-shot that is a dead letter, if the update would change its template.
	deadKey []byte
	dead    *storagev1.Execution
	// oldTemplate is the template before the update.
	oldTemplate *storagev1.Template

	schedule *storagev1.Schedule
	// The horizon of a new cron schedule.
	horizon *storagev1.Horizon
	// samePending means that the new schedule has the same undecided past occurrences as
	// the old one.
	samePending bool
	// pacedMS is the time of the timer of a job whose catch-up is being paced, or 0.
	pacedMS int64
	// adopts means that live executions begin to block the next occurrence.
	adopts bool
	// freesExtraRuns means that the job's blocked executions no longer have to wait for each other.
	freesExtraRuns bool
	task           *storagev1.Task
}

func (u *update) response() *storagev1.Job {
	if u.due != nil || u.dead != nil {
		return dueJobForResponse(u.j, u.template())
	}
	return jobForResponse(u.j, u.template())
}

func (u *update) has(field string) bool { return slices.Contains(u.c.Fields, field) }

func (u *update) hasTemplate() bool { return slices.ContainsFunc(u.c.Fields, spec.IsTemplateField) }

// template returns the job's current template, or nil for a one-shot job whose
// template can no longer be changed.
func (u *update) template() *storagev1.Template {
	if u.waiting != nil {
		return u.waiting.Template
	}
	if u.due != nil {
		return u.due.Template
	}
	return cmp.Or(rows.JobTemplate(u.dead), u.j.Template)
}

// mayLive reports whether the job has a live execution. It returns true if the bounded
// search cannot rule that out.
func (u *update) mayLive() bool {
	keys, complete := search.NewFinder(u.Tx, bound.MaxFindRows).Live(u.c.Tenant, u.c.JobId, 1)
	return len(keys) > 0 || !complete
}

// check validates the update against the job's state, before anything is changed.
func (u *update) check() *result.Refusal {
	j, c := u.j, u.c
	fired := series.IsOneShot(j) && u.template() == nil
	if u.has("state") {
		switch {
		case c.Pause.GetUntilMs() != 0 && c.Pause.UntilMs <= u.Tx.Stamp:
			return result.Invalid("until", "has passed")
		case c.State != storagev1.JobState_JOB_STATE_ACTIVE && c.State != storagev1.JobState_JOB_STATE_PAUSED:
			return result.Invalid("state", "must be active or paused")
		case c.State == storagev1.JobState_JOB_STATE_ACTIVE:
		case (fired || u.dead != nil) && !u.mayLive():
			return &result.Refusal{Code: result.FailedPrecondition, Field: "state", Message: "the one-shot job has already ended"}
		case j.State == storagev1.JobState_JOB_STATE_EXHAUSTED && !u.mayLive():
			return &result.Refusal{Code: result.FailedPrecondition, Field: "state",
				Message: "the job is exhausted: its schedule has no more occurrences"}
		}
	}
	if u.dead != nil {
		if r := spec.DeadUpdateRefusal(u.dead, c.Fields, c.Template); r != nil {
			return r
		}
	}
	if fired && (u.has("schedule") || u.hasTemplate()) {
		return spec.FiredRefusal(u.Tx.Meta.Level)
	}
	if u.due != nil && u.has("schedule") {
		return spec.DueRefusal()
	}
	if !u.Executions.HasCapacityFor(u.due) {
		return result.Refuse(result.Moved, "the shard is too busy to change a workflow with this many ready steps; try again")
	}
	if u.has("queue") && c.Template.GetQueue() != u.template().GetQueue() {
		if j.Sequence != nil {
			return spec.SequenceRefusal("queue", "moved to another queue")
		}
		if r := keyRefusal(j, u.template(), "queue", "moved to another queue"); r != nil {
			return r
		}
		if r := u.Settings.DrainRefusal(c.Template.GetQueue()); r != nil {
			return r
		}
	}
	if u.has("steps") {
		if r := u.Settings.StepDrainRefusal(&storagev1.Template{Steps: u.stepsInNewQueues()}); r != nil {
			return r
		}
	}
	if r := cmp.Or(spec.ValidForJob(c.Fields, j), u.checkExactKeys()); r != nil {
		return r
	}
	if r := u.checkOverlap(); r != nil || !u.has("schedule") {
		return r
	}
	if c.Schedule != nil && series.IsOneShot(j) == series.Recurs(c.Schedule) {
		return spec.KindRefusal()
	}
	var r *result.Refusal
	if u.schedule, r = spec.ResolveSchedule(c.Schedule, j.Schedule, u.Tx.Stamp); r != nil {
		return r
	}
	if series.IsOneShot(j) {
		return nil
	}
	probe := &storagev1.Job{Schedule: u.schedule, Runs: j.Runs, WatermarkMs: j.WatermarkMs, QueuedMs: j.QueuedMs}
	if u.beginsToSkip() {
		probe.QueuedMs = nil // setOverlap drops them
	}
	if u.schedule.Cron != nil {
		if c.Horizon != nil {
			if r := series.ValidHorizon(c.Horizon, c.HorizonFromMs); r != nil {
				return r
			}
		}
		u.horizon = series.UsableHorizon(c.Horizon, c.HorizonFromMs, max(u.Tx.Stamp, j.WatermarkMs))
		probe.Horizon = u.horizon
	}
	if _, ok := series.First(probe, u.Tx.Stamp); !ok && !series.ExceedsHorizon(probe) {
		return result.Invalid("schedule", "has no future occurrences")
	}
	return nil
}

func (u *update) checkExactKeys() *result.Refusal {
	if !u.has("queue") && !u.has("fairness_key") && !u.has("steps") {
		return nil
	}
	old := u.template()
	t := &storagev1.Template{Queue: old.GetQueue(), FairnessKey: old.GetFairnessKey(), Steps: old.GetSteps()}
	spec.UpdateTemplate(t, u.c)
	return u.Settings.ExactKeys(u.Tx.Meta.Level).ChangeRefusal(u.c.JobId, old, t)
}

// stepsInNewQueues returns the update's steps whose queues no step of the job has yet.
func (u *update) stepsInNewQueues() []*storagev1.Step {
	return slices.DeleteFunc(slices.Clone(u.c.Template.Steps), func(step *storagev1.Step) bool {
		return slices.ContainsFunc(u.template().GetSteps(), func(old *storagev1.Step) bool { return old.Queue == step.Queue })
	})
}

func (u *update) run() {
	c, j := u.c, u.j
	oldQueue := u.template().GetQueue()
	wasPaused := j.State == storagev1.JobState_JOB_STATE_PAUSED
	spec.UpdateSettings(j, c)
	if u.has("overlap") || u.has("strict_overlap") {
		u.setOverlap()
	}
	if u.has("labels") {
		j.Labels = c.Labels
	}
	if u.hasTemplate() {
		u.setTemplate(u.changedTemplate())
		u.moveOldExecutions(oldQueue)
	}
	if u.has("pause_reason") {
		j.PauseReason = c.PauseReason
	}
	pause := u.has("state") && c.State == storagev1.JobState_JOB_STATE_PAUSED && !wasPaused
	resume := u.has("state") && c.State == storagev1.JobState_JOB_STATE_ACTIVE && wasPaused
	if !pause && !resume {
		// Emit this first, because the new schedule may exhaust the job.
		updated := u.Events.EmitJob(storagev1.EventType_EVENT_TYPE_JOB_UPDATED, c.Tenant, c.JobId, j)
		defer u.noteJobState(updated)
		if j.State == storagev1.JobState_JOB_STATE_EXHAUSTED && u.schedule == nil && (series.IsOneShot(j) || series.Ended(j)) {
			// An update can reactivate an exhausted job, so record that this one did
			// not.
			u.Events.EmitJob(storagev1.EventType_EVENT_TYPE_JOB_EXHAUSTED, c.Tenant, c.JobId, j)
		}
	}
	u.reschedule(wasPaused, oldQueue)
	switch {
	case pause:
		u.pause()
	case resume:
		u.resume()
	default:
		if wasPaused && u.has("pause") {
			u.setPause()
		}
		u.release()
	}
}

// changedTemplate is the job's template with the named fields replaced.
func (u *update) changedTemplate() *storagev1.Template {
	t := u.template().CloneVT()
	spec.UpdateTemplate(t, u.c)
	for _, field := range u.c.Fields {
		if field == "payload" { // once for each mention, because the writes are part of the hash chain
			slim := u.Payloads.Store(&storagev1.Template{Payload: u.c.Template.Payload}, u.c.Tenant, u.c.JobId, u.j)
			t.Payload, t.BlobVersion, t.BlobSize = slim.Payload, slim.BlobVersion, slim.BlobSize
		}
	}
	return t
}

// setTemplate stores the new template and drops the old one's blob if it was replaced.
// A dead letter keeps the template and the blob that it failed with until it is requeued.
func (u *update) setTemplate(t *storagev1.Template) {
	if old := u.template(); old.BlobVersion != 0 && old.BlobVersion != t.BlobVersion && old.BlobVersion != u.dead.GetTemplate().GetBlobVersion() {
		u.Payloads.Drop(u.c.Tenant, u.c.JobId, u.j, old)
	}
	if series.IsOneShot(u.j) {
		rows.SetStream(u.j, t)
		noteHandler(u.Tx, u.j, t)
	}
	switch {
	case u.dead != nil:
		u.dead.UpdatedTemplate = t
		u.Tx.Set(u.deadKey, rows.EncodeNamed(u.dead))
	case u.waiting != nil:
		u.waiting.Template = t
	case u.due != nil:
		u.due.JobVersion = u.j.Version
		u.Executions.ReplaceTemplate(u.dueKey, u.due, t)
	default:
		u.j.Template = t
	}
}

// reschedule moves the job's timer as the update requires. Unrelated changes keep the
// pending occurrence. A changed schedule never creates a past occurrence, except for a
// one-shot job's own time.
func (u *update) reschedule(paused bool, oldQueue string) {
	j, tenant, jobID := u.j, u.c.Tenant, u.c.JobId
	if u.schedule != nil {
		j.FirstMs = series.FirstNominal(j)
		if u.Tx.Meta.Level >= bound.DueOrderLevel {
			j.FormerOffsetsMs = series.FormerOffsets(j, u.schedule)
		}
		j.Schedule = u.schedule
		if !series.IsOneShot(j) {
			u.moveRecurring(paused)
			return
		}
	}
	switch {
	case u.waiting != nil:
		u.Executions.DropWaiting(u.waitingKey)
		if u.waiting.NominalMs != j.Schedule.AtMs {
			u.waiting.Late = u.Tx.IsMissedDespiteDeferral(j.Schedule.AtMs)
		}
		u.waiting.NominalMs, u.waiting.JobVersion = j.Schedule.AtMs, j.Version
		u.Executions.PutWaiting(u.waiting)
		u.waitingKey = keys.JobTimer(j.Schedule.AtMs, keys.TimerOneShot, tenant, jobID)
	case j.State == storagev1.JobState_JOB_STATE_EXHAUSTED && !series.IsOneShot(j) && !series.Ended(j):
		u.revive()
	case j.NextMs != 0 && u.template().GetQueue() != oldQueue:
		u.Scheduler.Arm(tenant, jobID, j, j.NextMs, j.TimerMs)
	}
}

// noteJobState completes an event of type JOB_UPDATED or JOB_RESUMED, once the update has
// had all its effects. As in a JobView, a one-shot job that has fired is exhausted.
func (u *update) noteJobState(ev *storagev1.Event) {
	ev.JobState = u.j.State
	if series.IsOneShot(u.j) && u.j.State == storagev1.JobState_JOB_STATE_ACTIVE && u.waiting == nil {
		ev.JobState = storagev1.JobState_JOB_STATE_EXHAUSTED
	}
}

// dueJobForResponse is jobForResponse for a one-shot job that has fired. With a template,
// only the state shows that it has.
func dueJobForResponse(j *storagev1.Job, t *storagev1.Template) *storagev1.Job {
	response := jobForResponse(j, t)
	if response.State == storagev1.JobState_JOB_STATE_ACTIVE {
		response.State = storagev1.JobState_JOB_STATE_EXHAUSTED
	}
	return response
}
