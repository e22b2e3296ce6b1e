package fsm

import (
	"bytes"
	"slices"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func (a *apply) createJobs(c *storagev1.CreateJobs) Result {
	if len(c.Items) > MaxBatch {
		return Result{Refusal: refuseField("items", "more than %d", MaxBatch)}
	}
	if a.hasJobFeatures() && countKeyed(c.Items) > MaxKeyedBatch {
		return Result{Refusal: refuseField("items", "more than %d with a unique or debounce key", MaxKeyedBatch)}
	}
	items := make([]Item, len(c.Items))
	a.effects.Timers = slices.Grow(a.effects.Timers, len(items))
	for i, item := range c.Items {
		if IsKeyed(item) && a.hasJobFeatures() {
			items[i] = a.createKeyed(item)
		} else {
			items[i] = a.createJob(item)
		}
	}
	return Result{Items: items}
}

// createJob creates a job. The job's row doubles as the idempotency record: while it
// exists, a retry gets the original receipt. A retry with an idempotency key gets it
// from the tombstone too.
func (a *apply) createJob(c *storagev1.CreateJob) Item {
	if r := validCreate(c); r != nil {
		return Item{Refusal: r}
	}
	key := JobKey(c.Tenant, c.JobId)
	if old := getRow[storagev1.Job](a.s, key); old != nil {
		exists := old.State != storagev1.JobState_JOB_STATE_DELETED
		sameKey := c.KeyHash != 0 && c.KeyHash == old.CreateKey
		switch {
		case (exists || sameKey) && bytes.Equal(old.CreateHash, c.Hash):
			a.meta.DuplicatesTotal++
			item := receipt(old)
			item.Duplicate = true
			return item
		case exists || sameKey:
			a.meta.ConflictsTotal++
			return Item{Refusal: a.createConflict(c, old)}
		}
		// A different request with the id of a deleted job creates a new job.
	}
	if a.m.tenantGone(c.Tenant) {
		return Item{Refusal: refuse(FailedPrecondition, "tenant %q is deleted", c.Tenant)}
	}
	if r := a.m.newWork(c.OverQuota, c.Template.GetQueue()); r != nil {
		return Item{Refusal: r}
	}
	schedule, r := resolve(c.Schedule, nil, a.stamp)
	if r != nil {
		return Item{Refusal: r}
	}
	a.meta.Incarnation++
	j := &a.m.job
	j.Reset()
	j.Version, j.Incarnation, j.State = 1, a.meta.Incarnation, storagev1.JobState_JOB_STATE_ACTIVE
	j.CreateHash, j.CreateKey, j.CreatedMs = c.Hash, c.KeyHash, a.meta.ClockMs
	defineJob(j, c, schedule)
	if a.hasJobFeatures() {
		j.UniqueKey, j.DebounceKey = c.UniqueKey, c.DebounceKey
	}
	if c.Paused {
		j.State = storagev1.JobState_JOB_STATE_PAUSED
	}
	if r := a.placeNewJob(j, c); r != nil {
		a.meta.Incarnation--
		return Item{Refusal: r}
	}
	a.s.Set(key, mustEncode(j.MarshalVT()))
	a.meta.Jobs++
	a.meta.AcceptedTotal++
	a.emitJob(storagev1.EventType_EVENT_TYPE_JOB_CREATED, c.Tenant, c.JobId, j).NominalMs = firstNominal(j)
	if c.Paused {
		a.emitJob(storagev1.EventType_EVENT_TYPE_JOB_PAUSED, c.Tenant, c.JobId, j)
	}
	return receipt(j)
}

func receipt(j *storagev1.Job) Item {
	return Item{Incarnation: j.Incarnation, CreatedMS: j.CreatedMs, FirstMS: firstNominal(j)}
}

// firstNominal returns the first scheduled time, as given in the receipt. A one-shot
// job stores it separately only after being rescheduled.
func firstNominal(j *storagev1.Job) int64 {
	if j.FirstMs == 0 {
		return j.Schedule.GetAtMs()
	}
	return j.FirstMs
}

// placeNewJob decides the first occurrence and puts its timer and the template where they belong.
func (a *apply) placeNewJob(j *storagev1.Job, c *storagev1.CreateJob) *Refusal {
	if isOneShot(j) {
		t := a.storeTemplate(c.Template, c.Tenant, c.JobId, j)
		setStream(j, t)
		if c.Paused {
			j.Template = t
			return nil
		}
		e := &a.m.execution
		e.Reset()
		e.Tenant, e.JobId, e.Incarnation, e.JobVersion = c.Tenant, c.JobId, j.Incarnation, j.Version
		e.Kind, e.NominalMs, e.OneShot = storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, j.Schedule.AtMs, true
		e.Template = t
		a.putWaiting(e)
		return nil
	}
	defineRecurring(j, c)
	if j.Schedule.Cron != nil {
		j.Horizon = usableHorizon(c.Horizon, c.HorizonFromMs, a.stamp)
		a.noteZone(j.Horizon)
	}
	first, ok := firstOf(j, a.stamp)
	switch {
	case ok:
		j.FirstMs, j.WatermarkMs = first, min(first-1, a.stamp)
	case unknown(j):
		j.WatermarkMs = a.stamp
	default:
		return refuseField("schedule", "has no future occurrences")
	}
	if r := a.adoptPredecessors(c.Tenant, c.JobId, j); r != nil {
		return r
	}
	j.Template = a.storeTemplate(c.Template, c.Tenant, c.JobId, j)
	if !c.Paused {
		a.rearm(c.Tenant, c.JobId, j, 0)
	}
	return nil
}

// setStream records in a one-shot job's row which stream its execution is in while
// ready.
func setStream(j *storagev1.Job, t *storagev1.Template) {
	j.Queue, j.Priority, j.FairnessKey = t.Queue, t.Priority, t.FairnessKey
}

// storeTemplate returns the template in its stored form. A large payload is moved to a
// blob row for the job's version.
func (a *apply) storeTemplate(t *storagev1.Template, tenant, jobID string, j *storagev1.Job) *storagev1.Template {
	if len(t.GetPayload()) <= inlinePayloadBytes {
		return t
	}
	a.s.Set(BlobKey(tenant, jobID, j.Incarnation, j.Version), bytes.Clone(t.Payload))
	slim := t.CloneVT()
	slim.Payload, slim.BlobVersion, slim.BlobSize = nil, j.Version, uint64(len(t.Payload))
	return slim
}

// createConflict refuses to create a job that a different request already created, and
// lists the fields that differ from its current definition.
func (a *apply) createConflict(c *storagev1.CreateJob, j *storagev1.Job) *Refusal {
	fields := a.definitionDifference(c, j, templateOf(a.s, c.Tenant, c.JobId, j), sameSchedule(c.Schedule, j))
	if len(fields) == 0 {
		// Every field that can still be compared is equal, but the request is a
		// different one.
		fields = []string{"idempotency_key"}
	}
	return refuseConflict(fields, "job %q was already created by a different request", c.JobId)
}

// definitionDifference names the fields in which a request differs from a job, and from its template if that is known.
func (a *apply) definitionDifference(c *storagev1.CreateJob, j *storagev1.Job, t *storagev1.Template, isScheduled bool) []string {
	fields := jobDifference(c, j, isScheduled)
	if t == nil {
		return fields
	}
	payload := t.Payload
	if t.BlobVersion != 0 {
		payload, _ = a.s.Get(BlobKey(c.Tenant, c.JobId, j.Incarnation, t.BlobVersion))
	}
	return append(fields, templateDifference(c.Template, t, payload)...)
}

func sameSchedule(s *storagev1.Schedule, j *storagev1.Job) bool {
	switch {
	case s.GetEvery() != nil:
		want, have := s.Every, j.Schedule.GetEvery()
		return want.IntervalMs == have.GetIntervalMs() && (want.AnchorMs == 0 || want.AnchorMs == have.GetAnchorMs()) &&
			want.StartMs == have.GetStartMs() && want.EndMs == have.GetEndMs() && want.MaxRuns == have.GetMaxRuns() &&
			s.SpreadMs == j.Schedule.SpreadMs && s.MaxFiresPerDay == j.Schedule.MaxFiresPerDay
	case s.GetCron() != nil:
		return bytes.Equal(mustEncode(s.Cron.MarshalVT()), mustEncode(j.Schedule.GetCron().MarshalVT())) && s.SpreadMs == j.Schedule.SpreadMs && s.MaxFiresPerDay == j.Schedule.MaxFiresPerDay
	case s.GetAtMs() != 0:
		return s.AtMs == j.Schedule.GetAtMs()
	default:
		return isOneShot(j) && firstNominal(j) == j.CreatedMs+s.GetDelayMs()
	}
}

func sameKeyValues(a, b []*storagev1.KeyValue) bool {
	return slices.EqualFunc(a, b, func(x, y *storagev1.KeyValue) bool { return x.Key == y.Key && x.Value == y.Value })
}

// findWaiting returns the row of a one-shot job that waits for its time, or nil if the job has
// fired, is paused, or recurs.
func findWaiting(r Reader, tenant, jobID string, j *storagev1.Job) (key []byte, e *storagev1.Execution) {
	if !isOneShot(j) {
		return nil, nil
	}
	key = timerJobKey(j.Schedule.GetAtMs(), TimerOneShot, tenant, jobID)
	value, ok := r.Get(key)
	if !ok {
		return nil, nil
	}
	e = decodeNamed(key, value, &Identity{Tenant: tenant, JobID: jobID, NominalMS: j.Schedule.GetAtMs()})
	if e.Incarnation != j.Incarnation {
		return nil, nil
	}
	return key, e
}
