package jobs

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// This file creates one-shot jobs that have a unique or debounce key.
//
// Keys need no index. The request's job id is a prefix that package rpc derives from
// the key and the queue. It starts with a {tag}, so all jobs of a key are in one shard.
// The state machine appends the incarnation, encoded so that the newest job sorts
// first, and one short scan finds it. Only the newest job can hold the key, unless an
// older one was requeued; see jobs.UniqueKeys.

const (
	// MaxKeyLookalikes limits the search for a key's newest job. It has to skip jobs
	// whose callers chose an id with the key's prefix.
	MaxKeyLookalikes = 16
	// maxKeyedSuffixBytes is the most that spec.KeyedJobID appends.
	maxKeyedSuffixBytes = 1 + 16
)

// createKeyed creates a job with a unique or debounce key. The result depends on when
// the request is applied, so an idempotency record keeps it for retries. The record
// belongs to the tag, which makes a retry that names another queue a conflict.
func (cr *Creator) createKeyed(c *storagev1.CreateJob) result.Item {
	if r := validKeyed(c); r != nil {
		return result.Item{Refusal: r}
	}
	tag := keys.LeadingTag(c.JobId)
	if rec := cr.Records.Get(keys.MethodKeyedCreate, c.Tenant, tag, c.IdempotencyKey); rec != nil {
		return cr.repeatKeyed(c, rec)
	}
	if r := cr.deadlineRefusal(c); r != nil {
		return result.Item{Refusal: r}
	}
	if cr.Settings.TenantGone(c.Tenant) {
		return result.Item{Refusal: result.Refuse(result.FailedPrecondition, "tenant %q is deleted", c.Tenant)}
	}
	schedule, r := spec.ResolveSchedule(c.Schedule, nil, cr.Tx.Stamp)
	if r != nil {
		return result.Item{Refusal: r}
	}
	item := cr.applyKey(c)
	if item.Refusal != nil {
		return item
	}
	// The request is recorded only so that a conflict can name the difference.
	request := jobForResponse(&storagev1.Job{CreatedMs: cr.Tx.Stamp, UniqueKey: c.UniqueKey, DebounceKey: c.DebounceKey}, c.Template)
	spec.DefineJob(request, c, schedule)
	cr.Records.Put(keys.MethodKeyedCreate, c.Tenant, tag, c.IdempotencyKey, &storagev1.IdempotencyRecord{
		Hash: c.Hash, Job: request, JobId: item.JobID, Create: item.Create, Incarnation: item.Incarnation, Version: item.Version,
		CreatedMs: item.CreatedMS, FirstMs: item.FirstMS,
	})
	return item
}

// repeatKeyed returns the recorded receipt, or a conflict if the request differs.
func (cr *Creator) repeatKeyed(c *storagev1.CreateJob, rec *storagev1.IdempotencyRecord) result.Item {
	if spec.IsHashOf(rec.Hash, c) {
		cr.Tx.Meta.DuplicatesTotal++
		return result.Item{
			JobID: rec.JobId, Create: rec.Create, Incarnation: rec.Incarnation, Version: rec.Version, CreatedMS: rec.CreatedMs,
			FirstMS: rec.FirstMs, Duplicate: true,
		}
	}
	cr.Tx.Meta.ConflictsTotal++
	r := result.Refuse(result.AlreadyExists, "the idempotency key was already used by a different request")
	if r.Fields = spec.PutDifference(c, rec); c.UniqueKey != rec.Job.GetUniqueKey() || c.DebounceKey != rec.Job.GetDebounceKey() {
		r.Fields = []string{"unique_key", "debounce_key"}
	}
	return result.Item{Refusal: r}
}

// applyKey returns, replaces or succeeds the job that holds c's key.
func (cr *Creator) applyKey(c *storagev1.CreateJob) result.Item {
	if c.DebounceKey != "" {
		item := cr.debounce(c)
		if item.Refusal == nil && item.Version == 1 && c.Template.Debounced {
			cr.followPredecessor(c, item.JobID)
		}
		return item
	}
	jobID, j, r := cr.UniqueKeys.holder(c)
	switch {
	case r != nil:
		return result.Item{Refusal: r}
	case j == nil:
		return cr.createNextOfKey(c)
	case c.Template.SafeDefaults && j.HandlerHash != 0 && j.HandlerHash != handlerHash(c.Template):
		r = result.Refuse(result.FailedPrecondition, `job %q has the same unique key, but another "handler" header; `+
			"a key applies to the whole queue, so begin it with the handler's name", jobID)
		r.Field = "unique_key"
		return result.Item{Refusal: r}
	}
	return keyedReceipt(jobID, j, storagev1.CreateOutcome_CREATE_OUTCOME_EXISTS)
}

// keyRefusal refuses a change that would let the job j, whose template is t, run regardless of its unique or debounce key.
func keyRefusal(j *storagev1.Job, t *storagev1.Template, field, change string) *result.Refusal {
	if j.UniqueKey == "" && j.DebounceKey == "" || !t.GetSafeDefaults() {
		return nil
	}
	return &result.Refusal{
		Code: result.FailedPrecondition, Field: field,
		Message: "a job with a unique or debounce key cannot be " + change + ", because its key would not apply; " +
			"create a new job with the key instead",
	}
}

// createNextOfKey creates a job that becomes the newest of its key.
func (cr *Creator) createNextOfKey(c *storagev1.CreateJob) result.Item {
	// Skip the incarnations whose ids a caller has taken. They sort before every job of
	// the key, so newest has seen that there are at most MaxKeyLookalikes.
	jobID := spec.KeyedJobID(c.JobId, cr.Tx.Meta.Incarnation+1)
	for rows.ReadJob(cr.Tx, c.Tenant, jobID) != nil {
		cr.Tx.Meta.Incarnation++
		jobID = spec.KeyedJobID(c.JobId, cr.Tx.Meta.Incarnation+1)
	}
	item := cr.createJob(spec.KeyedCreate(c, jobID))
	if item.Refusal == nil {
		item.JobID, item.Version, item.Create = jobID, 1, storagev1.CreateOutcome_CREATE_OUTCOME_CREATED
	}
	return item
}

func CountKeyed(items []*storagev1.CreateJob) (n int) {
	for _, c := range items {
		if spec.IsKeyed(c) {
			n++
		}
	}
	return n
}

func validKeyed(c *storagev1.CreateJob) *result.Refusal {
	switch {
	case c.UniqueKey != "" && c.DebounceKey != "":
		return result.Invalid("debounce_key", "cannot be combined with unique_key")
	case !bound.IsName(c.UniqueKey):
		return result.Invalid("unique_key", "malformed")
	case !bound.IsName(c.DebounceKey):
		return result.Invalid("debounce_key", "malformed")
	case !bound.IsName(c.IdempotencyKey):
		return result.Invalid("idempotency_key", "malformed")
	case len(c.JobId) > bound.MaxNameBytes-maxKeyedSuffixBytes || keys.LeadingTag(c.JobId) == "":
		return result.Invalid("job_id", "malformed")
	case c.Schedule != nil && series.Recurs(c.Schedule), c.Paused:
		return result.Invalid("schedule", "a job with a unique or debounce key must be an active one-shot job")
	}
	return spec.ValidCreate(c)
}

func keyedReceipt(jobID string, j *storagev1.Job, outcome storagev1.CreateOutcome) result.Item {
	return result.Item{
		JobID: jobID, Create: outcome, Incarnation: j.Incarnation, Version: j.Version, CreatedMS: j.CreatedMs, FirstMS: j.Schedule.GetAtMs(),
	}
}
