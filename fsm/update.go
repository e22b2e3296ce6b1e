package fsm

import (
	"bytes"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// updateJob changes the named fields of a job. Existing executions keep the settings
// they were created with, except as unstarted.go describes.
func (a *apply) updateJob(c *storagev1.UpdateJob) Result {
	if r := validUpdate(c); r != nil {
		return Result{Refusal: r}
	}
	if r := validAtLevel(c.Fields, a.meta.Level); r != nil {
		return Result{Refusal: r}
	}
	if first, ok := a.recordedResult(methodUpdate, c.Tenant, c.JobId, c.IdempotencyKey, c.Hash, func(rec *storagev1.IdempotencyRecord) []string {
		return updateDifference(c, rec)
	}); ok {
		return first
	}
	key := JobKey(c.Tenant, c.JobId)
	j := getJob(a.s, key)
	if j == nil || j.State == storagev1.JobState_JOB_STATE_DELETED {
		return Result{Refusal: refuse(NotFound, "no job %q", c.JobId)}
	}
	if c.ExpectedVersion != 0 && c.ExpectedVersion != j.Version {
		return Result{Refusal: versionRefusal(j)}
	}
	u := &update{apply: a, c: c, j: j}
	u.waitingKey, u.waiting = findWaiting(a.s, c.Tenant, c.JobId, j)
	if u.waiting == nil && (u.hasTemplate() || u.has("schedule")) {
		u.dueKey, u.due = a.unstarted(c.Tenant, c.JobId, j)
	}
	u.oldTemplate = u.template()
	if r := u.check(); r != nil {
		return Result{Refusal: r}
	}
	a.open = openJob{c.Tenant, c.JobId, j}
	// If a pause has ended and its task has not reached this job yet, apply that
	// pause's catch-up policy before the update changes the job.
	a.unpark(c.Tenant, c.JobId, j, a.m.lastRule(c.Tenant, j))
	u.closeOldSchedule()
	j.Version++
	j.UpdatedMs = a.meta.ClockMs
	if slices.ContainsFunc(c.Fields, isDefinition) {
		j.PutHash = nil
	}
	u.run()
	a.open = openJob{}
	a.s.Set(key, mustEncode(j.MarshalVT()))
	response := u.response()
	a.putRecord(methodUpdate, c.Tenant, c.JobId, c.IdempotencyKey, &storagev1.IdempotencyRecord{
		Hash: c.Hash, Job: response, Fields: c.Fields,
	})
	return Result{Job: response, Task: u.task}
}

// RecordedUpdate returns the result of the update with an idempotency key and hash, or nil
// if there was none.
func RecordedUpdate(r Reader, tenant, jobID, key string, hash []byte) *storagev1.Job {
	rec := getRow[storagev1.IdempotencyRecord](r, recordKey(methodUpdate, tenant, jobID, key))
	if rec == nil || !bytes.Equal(rec.Hash, hash) {
		return nil
	}
	return rec.Job
}

func versionRefusal(j *storagev1.Job) *Refusal {
	r := refuse(Aborted, "the job is at version %d", j.Version)
	r.Version = j.Version
	return r
}

func firedRefusal(level uint32) *Refusal {
	if level >= JobFeaturesLevel {
		return &Refusal{Code: FailedPrecondition, Field: "schedule", Message: "the one-shot job has already fired and has started or ended, so it cannot be changed"}
	}
	return &Refusal{Code: FailedPrecondition, Field: "schedule", Message: "the one-shot job has already fired and cannot be rescheduled or changed"}
}

func kindRefusal() *Refusal {
	return &Refusal{Code: FailedPrecondition, Field: "schedule", Message: "cannot change between one-shot and recurring; delete the job and create it again"}
}

// jobForResponse returns a copy of j for a response, with its template but without the
// payload.
func jobForResponse(j *storagev1.Job, t *storagev1.Template) *storagev1.Job {
	response := j.CloneVT()
	response.CreateHash, response.PutHash = nil, nil
	if t != nil {
		response.Template = t.CloneVT()
		response.Template.Payload = nil
	}
	return response
}

// update is the application of one UpdateJob.
type update struct {
	*apply
	c *storagev1.UpdateJob
	j *storagev1.Job
	// The row of a one-shot that waits for its time.
	waitingKey []byte
	waiting    *storagev1.Execution
	// The row of a one-shot that is due but has not started, if the update would change it.
	dueKey []byte
	due    *storagev1.Execution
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
	task   *storagev1.Task
}

func (u *update) response() *storagev1.Job {
	if u.due != nil {
		return dueJobForResponse(u.j, u.template())
	}
	return jobForResponse(u.j, u.template())
}

func (u *update) has(field string) bool { return slices.Contains(u.c.Fields, field) }

func (u *update) hasTemplate() bool { return slices.ContainsFunc(u.c.Fields, isTemplateField) }

func validUpdate(c *storagev1.UpdateJob) *Refusal {
	if r := validJobName(c.Tenant, c.JobId); r != nil {
		return r
	}
	if len(c.Fields) == 0 || len(c.Fields) > 64 {
		return refuseField("fields", "is empty or lists too many fields")
	}
	needsTemplate := false
	for _, field := range c.Fields {
		if !isJobField(field) && !isTemplateField(field) {
			return refuseField("fields", "unknown field %q", clip(field))
		}
		needsTemplate = needsTemplate || isTemplateField(field)
	}
	if !isName(c.IdempotencyKey) {
		return refuseField("idempotency_key", "malformed")
	}
	if len(c.PauseReason) > maxErrorBytes {
		return refuseField("pause_reason", "more than %d bytes", maxErrorBytes)
	}
	if r := validPause(c.Pause); r != nil {
		return r
	}
	if !isDuration(c.CatchUpWindowMs) {
		return refuseField("catch_up_window", "out of range")
	}
	if r := validRecurring(c.Overlap, c.CatchUpPerMinute, c.PauseAfterFailures); r != nil {
		return r
	}
	if !needsTemplate {
		return nil
	}
	if c.Template == nil {
		return refuseField("template", "missing")
	}
	t := c.Template
	if !slices.Contains(c.Fields, "queue") && t.Queue == "" {
		t = t.CloneVT()
		t.Queue = "unnamed"
	}
	return validTemplate(t)
}

// template returns the job's current template, or nil for a one-shot job whose
// template can no longer be changed.
func (u *update) template() *storagev1.Template {
	if u.waiting != nil {
		return u.waiting.Template
	}
	if u.due != nil {
		return u.due.Template
	}
	return u.j.Template
}

// mayLive reports whether the job has a live execution. It returns true if the bounded
// search cannot rule that out.
func (u *update) mayLive() bool {
	keys, complete := newFinder(u.s, maxFindRows).live(u.c.Tenant, u.c.JobId, 1)
	return len(keys) > 0 || !complete
}

// check validates the update against the job's state, before anything is changed.
func (u *update) check() *Refusal {
	j, c := u.j, u.c
	fired := isOneShot(j) && u.template() == nil
	if u.has("state") {
		switch {
		case c.Pause.GetUntilMs() != 0 && c.Pause.UntilMs <= u.stamp:
			return refuseField("until", "has passed")
		case c.State != storagev1.JobState_JOB_STATE_ACTIVE && c.State != storagev1.JobState_JOB_STATE_PAUSED:
			return refuseField("state", "must be active or paused")
		case c.State == storagev1.JobState_JOB_STATE_ACTIVE:
		case fired && !u.mayLive():
			return &Refusal{Code: FailedPrecondition, Field: "state", Message: "the one-shot job has already ended"}
		case j.State == storagev1.JobState_JOB_STATE_EXHAUSTED && !u.mayLive():
			return &Refusal{Code: FailedPrecondition, Field: "state", Message: "the job is exhausted: its schedule has no more occurrences"}
		}
	}
	if fired && (u.has("schedule") || u.hasTemplate()) {
		return firedRefusal(u.meta.Level)
	}
	if u.due != nil && u.has("schedule") {
		return dueRefusal()
	}
	if u.has("queue") && c.Template.GetQueue() != u.template().GetQueue() {
		if r := u.m.drainRefusal(c.Template.GetQueue()); r != nil {
			return r
		}
	}
	if r := validForJob(c.Fields, j); r != nil {
		return r
	}
	if r := u.checkOverlap(); r != nil || !u.has("schedule") {
		return r
	}
	if c.Schedule != nil && isOneShot(j) == recurs(c.Schedule) {
		return kindRefusal()
	}
	var r *Refusal
	if u.schedule, r = resolve(c.Schedule, j.Schedule, u.stamp); r != nil {
		return r
	}
	if isOneShot(j) {
		return nil
	}
	probe := &storagev1.Job{Schedule: u.schedule, Runs: j.Runs, WatermarkMs: j.WatermarkMs, QueuedMs: j.QueuedMs}
	if u.has("overlap") && c.Overlap == storagev1.Overlap_OVERLAP_SKIP {
		probe.QueuedMs = nil // setOverlap drops them
	}
	if u.schedule.Cron != nil {
		if c.Horizon != nil {
			if r := validHorizon(c.Horizon, c.HorizonFromMs); r != nil {
				return r
			}
		}
		u.horizon = usableHorizon(c.Horizon, c.HorizonFromMs, max(u.stamp, j.WatermarkMs))
		probe.Horizon = u.horizon
	}
	if _, ok := firstOf(probe, u.stamp); !ok && !unknown(probe) {
		return refuseField("schedule", "has no future occurrences")
	}
	return nil
}

func (u *update) run() {
	c, j := u.c, u.j
	oldQueue := u.template().GetQueue()
	wasPaused := j.State == storagev1.JobState_JOB_STATE_PAUSED
	updateSettings(j, c)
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
		updated := u.emitJob(storagev1.EventType_EVENT_TYPE_JOB_UPDATED, c.Tenant, c.JobId, j)
		defer u.noteJobState(updated)
		if j.State == storagev1.JobState_JOB_STATE_EXHAUSTED && u.schedule == nil && (isOneShot(j) || ended(j)) {
			// An update can reactivate an exhausted job, so record that this one did
			// not.
			u.emitJob(storagev1.EventType_EVENT_TYPE_JOB_EXHAUSTED, c.Tenant, c.JobId, j)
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
	updateTemplate(t, u.c)
	for _, field := range u.c.Fields {
		if field == "payload" { // once for each mention, because the writes are part of the hash chain
			slim := u.storeTemplate(&storagev1.Template{Payload: u.c.Template.Payload}, u.c.Tenant, u.c.JobId, u.j)
			t.Payload, t.BlobVersion, t.BlobSize = slim.Payload, slim.BlobVersion, slim.BlobSize
		}
	}
	return t
}

// setTemplate stores the new template and drops the old one's blob if it was replaced.
func (u *update) setTemplate(t *storagev1.Template) {
	if old := u.template(); old.BlobVersion != 0 && old.BlobVersion != t.BlobVersion {
		u.dropBlob(u.c.Tenant, u.c.JobId, u.j, old)
	}
	if isOneShot(u.j) {
		setStream(u.j, t)
	}
	switch {
	case u.waiting != nil:
		u.waiting.Template = t
	case u.due != nil:
		u.due.JobVersion = u.j.Version
		u.replaceTemplate(u.dueKey, u.due, t)
	default:
		u.j.Template = t
	}
}

// dropBlob removes the blob of a replaced template. Nothing else uses that of an
// untriggered one-shot job. Otherwise existing executions may need it for as long as
// their history and dead letters are kept, so removal is deferred.
func (a *apply) dropBlob(tenant, jobID string, j *storagev1.Job, old *storagev1.Template) {
	key := BlobKey(tenant, jobID, j.Incarnation, old.BlobVersion)
	if isOneShot(j) && !j.Triggered {
		a.s.Delete(key)
		return
	}
	a.expireBlob(tenant, key, old)
}

// expireBlob schedules a check of a blob for when the executions that have ended by
// now are no longer retained.
func (a *apply) expireBlob(tenant string, key []byte, t *storagev1.Template) {
	kept := max(a.m.retention(tenant, t)+dayMS, a.m.deadRetention(&storagev1.Execution{Template: t}))
	a.putExpiry(a.meta.ClockMs+kept, expireBlob, key[1:])
}

// reschedule moves the job's timer as the update requires. Unrelated changes keep the
// pending occurrence. A changed schedule never creates a past occurrence, except for a
// one-shot job's own time.
func (u *update) reschedule(paused bool, oldQueue string) {
	j, tenant, jobID := u.j, u.c.Tenant, u.c.JobId
	if u.schedule != nil {
		j.FirstMs = firstNominal(j)
		j.Schedule = u.schedule
		if !isOneShot(j) {
			u.moveRecurring(paused)
			return
		}
	}
	switch {
	case u.waiting != nil:
		u.dropWaiting(u.waitingKey)
		u.waiting.NominalMs, u.waiting.JobVersion = j.Schedule.AtMs, j.Version
		u.putWaiting(u.waiting)
		u.waitingKey = timerJobKey(j.Schedule.AtMs, TimerOneShot, tenant, jobID)
	case j.State == storagev1.JobState_JOB_STATE_EXHAUSTED && !isOneShot(j) && !ended(j):
		u.revive()
	case j.NextMs != 0 && u.template().GetQueue() != oldQueue:
		u.arm(tenant, jobID, j, j.NextMs, j.TimerMs)
	}
}
