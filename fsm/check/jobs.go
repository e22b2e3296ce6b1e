package check

import (
	"slices"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// payloadOf checks that an execution's payload exists. A live execution of a deleted
// job may have lost it when its tenant was deleted. A dead letter must have it while
// its job's tombstone exists. After that the rows cannot show whether it should: a
// lease that the deletion missed may outlive the payload and then fail.
func (c *checker) payloadOf(key []byte, e *storagev1.Execution) {
	if e.Template.GetBlobVersion() == 0 && e.UpdatedTemplate == nil {
		return
	}
	j := c.job(e.Tenant, e.JobId)
	if j == nil || j.Incarnation != e.Incarnation {
		return
	}
	if j.State != storagev1.JobState_JOB_STATE_DELETED || key[0] == keys.KindDead {
		c.payload(key, e.Tenant, e.JobId, e.Incarnation, e.Template)
		c.payload(key, e.Tenant, e.JobId, e.Incarnation, e.UpdatedTemplate)
	}
}

func (c *checker) payload(key []byte, tenant, jobID string, incarnation uint64, t *storagev1.Template) {
	if t.GetBlobVersion() == 0 {
		return
	}
	value, ok := c.r.Get(keys.Blob(tenant, jobID, incarnation, t.BlobVersion))
	if !ok || uint64(len(value)) != t.BlobSize {
		c.fail(RulePayload, key, "version %d of the payload is missing or has the wrong size", t.BlobVersion)
	}
}

// blobRow checks that a blob belongs to a job or has an expiry row. A fired one-shot
// job's blob is removed with the job, whichever execution uses it.
func (c *checker) blobRow(key, _ []byte) {
	tenant, jobID, incarnation, version, ok := keys.ParseBlob(key)
	if !ok {
		c.fail(RuleRow, key, "the row cannot be decoded")
		return
	}
	if _, ok := c.replaced[xxhash.Sum64(key[1:])]; ok {
		return
	}
	j := c.job(tenant, jobID)
	if j == nil || j.Incarnation != incarnation {
		c.orphanBlobs[keys.JobRef{Tenant: tenant, JobID: jobID}] = append([]byte(nil), key...)
		return
	}
	t := j.Template
	if _, e := search.Waiting(c.r, tenant, jobID, j); e != nil {
		t = e.Template
	}
	if t != nil && t.BlobVersion != version {
		c.fail(RulePayload, key, "the payload was replaced but has no expiry row")
	}
}

// checkOrphanBlobs checks that the few blobs without a job will be removed when the job's
// tombstone would be.
func (c *checker) checkOrphanBlobs() {
	if len(c.orphanBlobs) == 0 {
		return
	}
	c.each(keys.KindExpiry, func(key, _ []byte) {
		k := keys.Read(key, keys.KindExpiry)
		if k.Time(); k.Byte() == keys.ExpireJob {
			delete(c.orphanBlobs, keys.JobRef{Tenant: k.Name(), JobID: k.Name()})
		}
	})
	for _, key := range c.orphanBlobs {
		c.fail(RulePayload, key, "the payload has neither a job nor an expiry row")
	}
}

// jobRow checks a job without its executions.
func (c *checker) jobRow(key []byte, tenant, jobID string, j *storagev1.Job) {
	c.numbers(key, j.Incarnation, 0)
	if j.State == storagev1.JobState_JOB_STATE_DELETED {
		c.requireExpiry(key, j.DeletedMs+bound.RecordKeptMS, keys.ExpireJob)
	} else {
		c.counted.Jobs++
	}
	switch {
	case j.State < storagev1.JobState_JOB_STATE_ACTIVE || j.State > storagev1.JobState_JOB_STATE_EXHAUSTED:
		c.fail(RuleRow, key, "the job has the invalid state %d", j.State)
	case series.IsOneShot(j) && j.NextMs != 0, series.IsOneShot(j) && j.Template != nil && j.State != storagev1.JobState_JOB_STATE_PAUSED:
		c.fail(RuleRow, key, "the one-shot job has a next occurrence, or has a template although it is not paused")
	case !series.IsOneShot(j):
		c.recurringRow(key, tenant, jobID, j)
		c.requireIndexed(key, j)
	}
	until := j.Pause.GetUntilMs()
	switch {
	case j.Pause != nil && j.State != storagev1.JobState_JOB_STATE_PAUSED:
		c.fail(RuleRow, key, "the job has pause details, but its state is %s", j.State)
	case until != 0 && !c.has(keys.JobTimer(until, keys.TimerResume, tenant, jobID)):
		c.fail(RuleTimer, key, "there is no timer at %d for the end of the pause", until)
	}
	paused := pausedExecution(tenant, jobID, j)
	c.inSequence(key, paused)
	c.inJournals(key, paused)
	c.payload(key, tenant, jobID, j.Incarnation, j.Template)
}

// recurringRow checks that a recurring job knows its next occurrence and has a timer
// for it.
func (c *checker) recurringRow(key []byte, tenant, jobID string, j *storagev1.Job) {
	isActive := j.State == storagev1.JobState_JOB_STATE_ACTIVE
	at := series.TimerAt(j)
	switch {
	case j.Parked && (!isActive || at != 0 || !c.has(keys.Parked(tenant, jobID))):
		c.fail(RuleTimer, key, "a parked job must be active and have a parked row and no timer; its state is %s and its timer is set to %d", j.State, at)
	case isActive != (at != 0) && !j.Parked:
		c.fail(RuleTimer, key, "a recurring job must have a timer if and only if it is active; its state is %s and its timer is set to %d", j.State, at)
	case !isActive || j.Parked:
	case j.NextMs == 0 && !c.has(keys.JobTimer(at, keys.TimerExpand, tenant, jobID)):
		c.fail(RuleTimer, key, "there is no timer at %d to compute the job's next occurrences", at)
	case j.NextMs == 0:
	case j.NextMs <= j.WatermarkMs:
		c.fail(RuleOccurrence, key, "the job's next occurrence %d was already processed: the watermark is %d", j.NextMs, j.WatermarkMs)
	case at < j.NextMs:
		c.fail(RuleTimer, key, "the job's timer at %d is earlier than its next occurrence %d", at, j.NextMs)
	case !c.has(keys.JobTimer(at, keys.TimerRecurring, tenant, jobID)):
		c.fail(RuleTimer, key, "there is no timer at %d for the job's next occurrence %d", at, j.NextMs)
	case !isNext(j):
		c.fail(RuleOccurrence, key, "the job's next occurrence %d is not the first in its schedule after the watermark %d", j.NextMs, j.WatermarkMs)
	}
	if h := j.Horizon; h != nil && series.ValidHorizon(h, j.WatermarkMs) != nil {
		c.fail(RuleRow, key, "the job's precomputed occurrences %v are not valid for the watermark %d", h, j.WatermarkMs)
	}
	if n := c.blocking[keys.JobRef{Tenant: tenant, JobID: jobID}] + c.predecessors(tenant, jobID, j); n != len(j.LiveMs) &&
		j.State != storagev1.JobState_JOB_STATE_DELETED {
		c.fail(RuleOccurrence, key, "%d executions block the job's next occurrence, but the job lists %d", n, len(j.LiveMs))
	}
	if series.IsOlder(j, c.meta.ZoneVersion) {
		c.fail(RuleOccurrence, key, "the job's occurrences were computed with time zone data %q, but the shard records that all its jobs use %s or newer",
			j.Horizon.ZoneVersion, c.meta.ZoneVersion)
	}
	switch hasRule := j.HeldRule != storagev1.CatchUp_CATCH_UP_UNSPECIFIED; {
	case j.State == storagev1.JobState_JOB_STATE_EXHAUSTED && !series.Ended(j):
		c.fail(RuleOccurrence, key, "the job is marked as exhausted, but its schedule has not ended")
	case hasRule && (j.Parked || j.State == storagev1.JobState_JOB_STATE_PAUSED):
		c.fail(RuleOccurrence, key, "the job is paused or parked but still has the catch-up policy of an earlier pause")
	}
	for _, ms := range j.QueuedLateMs {
		if !slices.Contains(j.QueuedMs, ms) {
			c.fail(RuleOccurrence, key, "occurrence %d is listed as queued late but is not in the job's queued occurrences", ms)
		}
	}
	for _, ms := range j.QueuedMs {
		if ms > j.WatermarkMs || len(j.LiveMs) == 0 && !series.IsPausedOrDeleted(j) {
			c.fail(RuleOccurrence, key, "occurrence %d is queued, but it is after the watermark or nothing blocks it", ms)
		}
	}
}

// predecessors counts the entries of j's live executions that stand for a lease of an
// earlier incarnation, and that will be removed when the lease ends.
func (c *checker) predecessors(tenant, jobID string, j *storagev1.Job) (n int) {
	for _, entry := range j.LiveMs {
		if entry >= 0 {
			continue
		}
		key, e := keys.Leased(uint64(-entry)), &storagev1.Execution{}
		value, ok := c.r.Get(key)
		if ok && e.UnmarshalVT(value) == nil && e.Tracked && e.Tenant == tenant && e.JobId == jobID && c.mayOutliveJob(key, e) {
			n++
		}
	}
	return n
}

func isNext(j *storagev1.Job) bool {
	next, ok := series.Next(j, j.WatermarkMs)
	return ok && next == j.NextMs
}

// checkJobOf looks up the job of a waiting or live execution and checks that they match.
func (c *checker) checkJobOf(key []byte, e *storagev1.Execution) {
	j := c.job(e.Tenant, e.JobId)
	exists := j != nil && j.Incarnation == e.Incarnation
	switch {
	case key[0] == keys.KindTimer && keys.TimerKindOf(key) == keys.TimerOneShot:
		if !exists || !series.IsOneShot(j) || j.State != storagev1.JobState_JOB_STATE_ACTIVE || j.Schedule.GetAtMs() != e.NominalMs ||
			j.Template != nil || !e.OneShot {
			c.fail(RuleTimer, key, "the timer does not match an active one-shot job")
		}
	case !exists && !c.mayOutliveJob(key, e):
		c.fail(RuleJob, key, "the job of execution %s does not exist", keys.ExecutionID(e))
	case exists && c.lacksMarker(e.Tenant, e.JobId, j):
		c.fail(RuleMarker, key, "the job of execution %s is paused but has no stop marker", keys.ExecutionID(e))
	}
}

// mayOutliveJob reports whether a live execution is being cancelled, and so needs no job.
// Deleting a tenant writes no stop markers. If the tenant is created again while a lease
// lasts, only the lease's own cancellation request shows that it was stopped.
func (c *checker) mayOutliveJob(key []byte, e *storagev1.Execution) bool {
	if rows.IsStep(e) {
		if run := c.cachedRun(keys.RunIdentity(keys.IdentityOf(e))); run == nil || run.Stopped {
			return true
		}
	}
	return key[0] == keys.KindLeased && e.CancelRequested || c.stopped(e.Tenant, e.JobId, e.Incarnation)
}

// lacksMarker reports whether a job is paused without the stop marker that holds its live
// executions.
func (c *checker) lacksMarker(tenant, jobID string, j *storagev1.Job) bool {
	return j.State == storagev1.JobState_JOB_STATE_PAUSED && !c.stops[keys.JobRef{Tenant: tenant, JobID: jobID}].Paused
}
