package fsm

import (
	"bytes"
	"strconv"
	"strings"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// This file creates one-shot jobs that have a unique or debounce key.
//
// Keys need no index. The request's job id is a prefix that package rpc derives from
// the key and the queue. It starts with a {tag}, so all jobs of a key are in one shard.
// The state machine appends the incarnation, encoded so that the newest job sorts
// first, and one short scan finds it. Only the newest job can hold the key, unless an
// older one was requeued; see uniqueKeys.

const (
	// MaxKeyedBatch is the most items with a unique or debounce key in one command. Each
	// can write about 15 rows.
	MaxKeyedBatch = 64
	// maxKeyLookalikes limits the search for a key's newest job. It has to skip jobs
	// whose callers chose an id with the key's prefix.
	maxKeyLookalikes = 16
	// maxKeyedSuffixBytes is the most that keyedJobID appends.
	maxKeyedSuffixBytes = 1 + 16
)

// IsKeyed reports whether a create has a unique or debounce key.
func IsKeyed(c *storagev1.CreateJob) bool { return c.UniqueKey != "" || c.DebounceKey != "" }

func countKeyed(items []*storagev1.CreateJob) (n int) {
	for _, c := range items {
		if IsKeyed(c) {
			n++
		}
	}
	return n
}

// keyedJobID completes a key's prefix with an incarnation, so that higher incarnations
// sort first: a letter that decreases with the number of digits, and then the
// complement of each hexadecimal digit.
func keyedJobID(prefix string, incarnation uint64) string {
	const digits = "0123456789abcdef"
	hex := strconv.FormatUint(incarnation, 16)
	id := append([]byte(prefix), 'z'-byte(len(hex)))
	for i := range len(hex) {
		id = append(id, digits[15-strings.IndexByte(digits, hex[i])])
	}
	return string(id)
}

func validKeyed(c *storagev1.CreateJob) *Refusal {
	switch {
	case c.UniqueKey != "" && c.DebounceKey != "":
		return refuseField("debounce_key", "cannot be combined with unique_key")
	case !isName(c.UniqueKey):
		return refuseField("unique_key", "malformed")
	case !isName(c.DebounceKey):
		return refuseField("debounce_key", "malformed")
	case !isName(c.IdempotencyKey):
		return refuseField("idempotency_key", "malformed")
	case len(c.JobId) > maxNameBytes-maxKeyedSuffixBytes || tagOfPrefix(c.JobId) == "":
		return refuseField("job_id", "malformed")
	case c.Schedule != nil && recurs(c.Schedule), c.Paused:
		return refuseField("schedule", "a job with a unique or debounce key must be an active one-shot job")
	}
	return validCreate(c)
}

// tagOfPrefix returns the {tag} that a key's prefix starts with, or "" if it has none.
func tagOfPrefix(prefix string) string {
	if end := strings.IndexByte(prefix, '}'); end > 1 && prefix[0] == '{' {
		return prefix[:end+1]
	}
	return ""
}

// createKeyed creates a job with a unique or debounce key. The result depends on when
// the request is applied, so an idempotency record keeps it for retries. The record
// belongs to the tag, which makes a retry that names another queue a conflict.
func (a *apply) createKeyed(c *storagev1.CreateJob) Item {
	if r := validKeyed(c); r != nil {
		return Item{Refusal: r}
	}
	tag := tagOfPrefix(c.JobId)
	if rec := a.record(methodKeyedCreate, c.Tenant, tag, c.IdempotencyKey); rec != nil {
		return a.repeatKeyed(c, rec)
	}
	if a.m.tenantGone(c.Tenant) {
		return Item{Refusal: refuse(FailedPrecondition, "tenant %q is deleted", c.Tenant)}
	}
	schedule, r := resolve(c.Schedule, nil, a.stamp)
	if r != nil {
		return Item{Refusal: r}
	}
	item := a.applyKey(c)
	if item.Refusal != nil {
		return item
	}
	// The request is recorded only so that a conflict can name the difference.
	request := jobForResponse(&storagev1.Job{CreatedMs: a.stamp, UniqueKey: c.UniqueKey, DebounceKey: c.DebounceKey}, c.Template)
	defineJob(request, c, schedule)
	a.putRecord(methodKeyedCreate, c.Tenant, tag, c.IdempotencyKey, &storagev1.IdempotencyRecord{
		Hash: c.Hash, Job: request, JobId: item.JobID, Create: item.Create, Incarnation: item.Incarnation, Version: item.Version,
		CreatedMs: item.CreatedMS, FirstMs: item.FirstMS,
	})
	return item
}

// repeatKeyed returns the recorded receipt, or a conflict if the request differs.
func (a *apply) repeatKeyed(c *storagev1.CreateJob, rec *storagev1.IdempotencyRecord) Item {
	if bytes.Equal(rec.Hash, c.Hash) {
		a.meta.DuplicatesTotal++
		return Item{
			JobID: rec.JobId, Create: rec.Create, Incarnation: rec.Incarnation, Version: rec.Version, CreatedMS: rec.CreatedMs,
			FirstMS: rec.FirstMs, Duplicate: true,
		}
	}
	a.meta.ConflictsTotal++
	r := refuse(AlreadyExists, "the idempotency key was already used by a different request")
	if r.Fields = putDifference(c, rec); c.UniqueKey != rec.Job.GetUniqueKey() || c.DebounceKey != rec.Job.GetDebounceKey() {
		r.Fields = []string{"unique_key", "debounce_key"}
	}
	return Item{Refusal: r}
}

// applyKey returns, replaces or succeeds the job that holds c's key.
func (a *apply) applyKey(c *storagev1.CreateJob) Item {
	find := a.keyHolder
	if c.UniqueKey != "" {
		find = uniqueKeys{a}.holder
	}
	jobID, j, r := find(c)
	switch {
	case r != nil:
		return Item{Refusal: r}
	case j == nil:
		return a.createNextOfKey(c)
	case c.UniqueKey != "":
		return keyedReceipt(jobID, j, storagev1.CreateOutcome_CREATE_OUTCOME_EXISTS)
	}
	run := locateOneShot(a.s, c.Tenant, jobID, j)
	switch {
	case run.waiting:
		// A replaced job keeps its incarnation, so a task that began earlier would remove
		// the new definition if that matches its filter.
		replaced := &storagev1.Job{Incarnation: j.Incarnation, Queue: j.Queue, Labels: c.Labels}
		if !a.m.isTargeted(c.Tenant, jobID, replaced) {
			return a.replaceWaiting(c, jobID)
		}
		if run.key, run.execution = findWaiting(a.s, c.Tenant, jobID, j); run.execution == nil {
			run.key, run.execution = JobKey(c.Tenant, jobID), pausedOneShot(jobName{c.Tenant, jobID}, j)
		}
		return a.replaceByNewJob(c, j, &run)
	case run.isDueUnstarted():
		return a.replaceByNewJob(c, j, &run)
	}
	return a.createNextOfKey(c)
}

// keyHolder returns the newest job of c's key. It returns nil if there is none, or if
// that job has been deleted or moved to a queue that the caller may have no access to.
func (a *apply) keyHolder(c *storagev1.CreateJob) (jobID string, j *storagev1.Job, r *Refusal) {
	prefix := append(tenantPrefix(KindJob, c.Tenant), c.JobId...)
	skipped := 0
	scanUnder(a.s, prefix, func(key, value []byte) bool {
		job, row := decodeJob(key, value)
		if row.UniqueKey == c.UniqueKey && row.DebounceKey == c.DebounceKey {
			jobID, j = strings.Clone(job.JobID), row
			return false
		}
		skipped++
		return skipped <= maxKeyLookalikes
	})
	if skipped > maxKeyLookalikes {
		return "", nil, refuse(FailedPrecondition,
			"more than %d jobs without this key have ids that start with %q, which the key needs; use another key", maxKeyLookalikes, c.JobId)
	}
	if j == nil || j.State == storagev1.JobState_JOB_STATE_DELETED || j.Queue != c.Template.Queue {
		return "", nil, nil
	}
	return jobID, j, nil
}

func keyedReceipt(jobID string, j *storagev1.Job, outcome storagev1.CreateOutcome) Item {
	return Item{
		JobID: jobID, Create: outcome, Incarnation: j.Incarnation, Version: j.Version, CreatedMS: j.CreatedMs, FirstMS: j.Schedule.GetAtMs(),
	}
}

// createNextOfKey creates a job that becomes the newest of its key.
func (a *apply) createNextOfKey(c *storagev1.CreateJob) Item {
	// Skip the incarnations whose ids a caller has taken. They sort before every job of
	// the key, so keyHolder has seen that there are at most maxKeyLookalikes.
	jobID := keyedJobID(c.JobId, a.meta.Incarnation+1)
	for ReadJob(a.s, c.Tenant, jobID) != nil {
		a.meta.Incarnation++
		jobID = keyedJobID(c.JobId, a.meta.Incarnation+1)
	}
	item := a.createJob(keyedCreate(c, jobID))
	if item.Refusal == nil {
		item.JobID, item.Version, item.Create = jobID, 1, storagev1.CreateOutcome_CREATE_OUTCOME_CREATED
	}
	return item
}

// replaceWaiting updates a job that has not fired. Like any update, that needs no
// quota and leaves a paused job paused. A draining queue refuses it, because a job that
// keeps being postponed would never leave the queue.
func (a *apply) replaceWaiting(c *storagev1.CreateJob, jobID string) Item {
	if r := a.m.drainRefusal(c.Template.Queue); r != nil {
		return Item{Refusal: r}
	}
	res := a.updateJob(updateFrom(c, jobID, replacedFields(a.meta.Level)))
	if res.Refusal != nil {
		return Item{Refusal: res.Refusal}
	}
	return keyedReceipt(jobID, res.Job, storagev1.CreateOutcome_CREATE_OUTCOME_REPLACED)
}

// replaceByNewJob replaces a job that has not started but cannot be updated. Usually it
// has fired, and the scheduled time is part of its execution's identity. The execution is
// cancelled and a new job takes over, together with the old one's pause.
func (a *apply) replaceByNewJob(c *storagev1.CreateJob, old *storagev1.Job, run *oneShotRun) Item {
	item := a.createNextOfKey(c)
	if item.Refusal != nil {
		return item
	}
	a.cancelUnfinished(run.key, run.execution, "replaced by job "+item.JobID+", which has the same debounce key")
	if old.State == storagev1.JobState_JOB_STATE_PAUSED {
		// This is refused only if the pause has just reached its end time.
		a.updateJob(&storagev1.UpdateJob{
			Tenant: c.Tenant, JobId: item.JobID, Fields: []string{"state", "pause_reason", "pause"},
			State: old.State, PauseReason: old.PauseReason, Pause: old.Pause,
		})
	}
	item.Create = storagev1.CreateOutcome_CREATE_OUTCOME_REPLACED
	return item
}
