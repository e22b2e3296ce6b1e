package jobs

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// This file handles the fields from which a create derives its job's id: unique_key, debounce_key and tag_id.

// keyPrefix returns the start of the ids of all jobs with c's unique or debounce key in c's queue. The result must never change
// between versions, or the key's pending job would not be found.
func keyPrefix(c *storagev1.CreateJob) string {
	return idhash.KeyPrefix(idhash.TagOf(cmp.Or(c.UniqueKey, c.DebounceKey)), c.Template.Queue, c.UniqueKey, c.DebounceKey)
}

// parseCreateOptions checks the fields that only a create may have, and copies the keys to c.
func parseCreateOptions(v *validate.Violations, c *storagev1.CreateJob, spec *carillonv1.JobSpec) {
	c.UniqueKey, c.DebounceKey = spec.UniqueKey, spec.DebounceKey
	c.DebounceMaxWaitMs = v.Duration("job.debounce_max_wait", spec.DebounceMaxWait, 0, limits.MinDebounceWait, limits.MaxDebounceWait)
	c.SupersedeRetries = spec.SupersedeRetries
	c.Template.Sequence = parseSequence(v, spec)
	checkDebounceOptions(v, spec)
	switch {
	case c.UniqueKey != "" && c.DebounceKey != "":
		v.Add("job.debounce_key", "cannot be combined with unique_key; set only one of them")
	case c.UniqueKey != "":
		checkJobKey(v, "job.unique_key", c.UniqueKey, spec)
	case c.DebounceKey != "":
		checkJobKey(v, "job.debounce_key", c.DebounceKey, spec)
	case !spec.TagId:
	case spec.FairnessKey == "":
		v.Add("job.tag_id", "needs a fairness_key from which to derive the tag")
	default:
		checkTaggedID(v, spec.Id, spec.FairnessKey)
	}
}

// checkTaggedID rejects an id that the tag of a key makes too long.
func checkTaggedID(v *validate.Violations, id, key string) {
	if n := len(idhash.WithTag(id, key)); len(id) <= limits.MaxIDBytes && n > limits.MaxIDBytes {
		v.Add("job.id", "has %d characters with its tag; at most %d are allowed", n, limits.MaxIDBytes)
	}
}

// checkDebounceOptions rejects the options of a debounce key in a request that has none.
func checkDebounceOptions(v *validate.Violations, spec *carillonv1.JobSpec) {
	const needsKey = "is only for creating a job with a debounce_key (--debounce-key)"
	if spec.GetDebounceKey() == "" && spec.GetDebounceMaxWait() != nil {
		v.Add("job.debounce_max_wait", needsKey)
	}
	if spec.GetDebounceKey() == "" && spec.GetSupersedeRetries() {
		v.Add("job.supersede_retries", needsKey)
	}
}

const keyDeterminesTag = "cannot be combined with tag_id, because the key determines the tag; for exact per-key limits, " +
	"use the same value for the key and for fairness_key"

// checkJobKey checks a unique or debounce key, and what it is combined with.
func checkJobKey(v *validate.Violations, field, key string, spec *carillonv1.JobSpec) {
	v.Text(field, key, limits.MaxKeyBytes)
	if spec.Id != "" {
		v.Add(field, "cannot be combined with an id, because each job of the key gets an id of its own; remove the id")
	}
	if timetable.IsRecurring(spec.Schedule) {
		v.Add(field, "is for one-shot jobs only; to have a recurring job only once, give it an id instead")
	}
	if spec.TagId {
		v.Add(field, keyDeterminesTag)
	}
}

// refuseCreateOptions rejects the fields that only a create may have.
func refuseCreateOptions(v *validate.Violations, spec *carillonv1.JobSpec) {
	const onlyCreate = "is only for creating a job, not for a put, which names the job by its id; "
	if spec.GetUniqueKey() != "" {
		v.Add("job.unique_key", onlyCreate+"remove it, or create the job without an id")
	}
	if spec.GetDebounceKey() != "" {
		v.Add("job.debounce_key", onlyCreate+"remove it, or create the job without an id")
	}
	checkDebounceOptions(v, spec)
	if spec.GetSequenceKey() != "" {
		v.Add("job.sequence_key", onlyCreate+"remove it, or create the job instead")
	}
	checkSequenceOnFailure(v, spec)
	if spec.GetTagId() {
		v.Add("job.tag_id", onlyCreate+"begin the id with a {tag} instead")
	}
}

// identifyKeyed sets the id prefix, the hash and the identity of a create with a unique or debounce key.
func identifyKeyed(c *storagev1.CreateJob, retry *carillonv1.RetryPolicy, idempotencyKey, requestID string, index int) {
	c.JobId = keyPrefix(c)
	c.Hash, c.OtherHash = hashCreate(c, retry)
	if c.IdempotencyKey = idempotencyKey; idempotencyKey == "" && requestID != "" {
		c.IdempotencyKey = propose.JobIDFromBatch(c.Tenant, requestID, index)
	}
}

// addedJob reports whether an accepted create added a job. A debounce that replaces a waiting job adds none. One that replaces a
// due job does, and its receipt then has version 1.
func addedJob(item *result.Item) bool {
	switch {
	case item.Duplicate, item.Create == storagev1.CreateOutcome_CREATE_OUTCOME_EXISTS:
		return false
	case item.Create == storagev1.CreateOutcome_CREATE_OUTCOME_REPLACED:
		return item.Version == 1
	}
	return true
}
