package rpc

import (
	"cmp"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/idhash"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// This file handles the fields from which a create derives its job's id: unique_key, debounce_key and tag_id.

// maxPlainTagBytes is the longest key that a {tag} shows as it is.
const maxPlainTagBytes = 32

// tagOf returns the {tag} for a fairness, unique or debounce key. A short key that can be part of an id is its own tag, so that
// it matches ids that were tagged by hand. The result must never change between versions.
func tagOf(key string) string {
	if len(key) > maxPlainTagBytes || !isValidName(key) || strings.ContainsAny(key, "{}") {
		key = idhash.Derive("job-tag", key)
	}
	return "{" + key + "}"
}

// hasTag reports whether a {tag} selects the id's shard, by the rule of fsm.Slot.
func hasTag(id string) bool {
	_, rest, _ := strings.Cut(id, "{")
	return strings.IndexByte(rest, '}') > 0
}

// withTag begins id with the tag of a fairness key, unless it already begins with it.
func withTag(id, fairnessKey string) string {
	tag := tagOf(fairnessKey)
	return tag + strings.TrimPrefix(id, tag)
}

// keyPrefix returns the start of the ids of all jobs with c's unique or debounce key in c's queue. The result must never change
// between versions, or the key's pending job would not be found.
func keyPrefix(c *storagev1.CreateJob) string {
	return idhash.KeyPrefix(tagOf(cmp.Or(c.UniqueKey, c.DebounceKey)), c.Template.Queue, c.UniqueKey, c.DebounceKey)
}

// createOptions checks the fields that only a create may have, and copies the keys to c.
func (v *violations) createOptions(c *storagev1.CreateJob, spec *carillonv1.JobSpec) {
	c.UniqueKey, c.DebounceKey = spec.UniqueKey, spec.DebounceKey
	switch {
	case c.UniqueKey != "" && c.DebounceKey != "":
		v.add("job.debounce_key", "cannot be combined with unique_key; set only one of them")
	case c.UniqueKey != "":
		v.jobKey("job.unique_key", c.UniqueKey, spec)
	case c.DebounceKey != "":
		v.jobKey("job.debounce_key", c.DebounceKey, spec)
	case !spec.TagId:
	case spec.FairnessKey == "":
		v.add("job.tag_id", "needs a fairness_key from which to derive the tag")
	case len(spec.Id) <= maxIDBytes && len(withTag(spec.Id, spec.FairnessKey)) > maxIDBytes:
		v.add("job.id", "has %d characters with its tag; at most %d are allowed", len(withTag(spec.Id, spec.FairnessKey)), maxIDBytes)
	}
}

// jobKey checks a unique or debounce key, and what it is combined with.
func (v *violations) jobKey(field, key string, spec *carillonv1.JobSpec) {
	v.text(field, key, maxKeyBytes)
	if spec.Id != "" {
		v.add(field, "cannot be combined with an id, because each job of the key gets an id of its own; remove the id")
	}
	if isRecurring(spec.Schedule) {
		v.add(field, "is for one-shot jobs only; to have a recurring job only once, give it an id instead")
	}
	if spec.TagId {
		v.add(field, "cannot be combined with tag_id, because the key determines the tag; for exact per-key limits, "+
			"use the same value for the key and for fairness_key")
	}
}

// refuseCreateOptions rejects the fields that only a create may have.
func (v *violations) refuseCreateOptions(spec *carillonv1.JobSpec) {
	const onlyCreate = "is only for creating a job, not for a put, which names the job by its id; "
	if spec.GetUniqueKey() != "" {
		v.add("job.unique_key", onlyCreate+"remove it, or create the job without an id")
	}
	if spec.GetDebounceKey() != "" {
		v.add("job.debounce_key", onlyCreate+"remove it, or create the job without an id")
	}
	if spec.GetTagId() {
		v.add("job.tag_id", onlyCreate+"begin the id with a {tag} instead")
	}
}

// identifyKeyed sets the id prefix, the hash and the identity of a create with a unique or debounce key.
func identifyKeyed(c *storagev1.CreateJob, idempotencyKey, requestID string, index int) {
	c.JobId = keyPrefix(c)
	c.Hash = hashCreate(c)
	if c.IdempotencyKey = idempotencyKey; idempotencyKey == "" && requestID != "" {
		c.IdempotencyKey = jobIDFromBatch(c.Tenant, requestID, index)
	}
}

// addedJob reports whether an accepted create added a job. A debounce that replaces a waiting job adds none. One that replaces a
// due job does, and its receipt then has version 1.
func addedJob(item *fsm.Item) bool {
	switch {
	case item.Duplicate, item.Create == storagev1.CreateOutcome_CREATE_OUTCOME_EXISTS:
		return false
	case item.Create == storagev1.CreateOutcome_CREATE_OUTCOME_REPLACED:
		return item.Version == 1
	}
	return true
}

// createChunks groups the non-nil creates into chunks. Items that share a unique or debounce key are applied in the order of the
// batch, so that the last debounce wins: they are kept together whatever their priorities, in chunks that are proposed one at a
// time.
func (s shardClient) createChunks(creates []*storagev1.CreateJob) []*chunk {
	var ofKey map[jobRef]chunkKey
	for _, c := range creates {
		if c == nil || !fsm.IsKeyed(c) {
			continue
		}
		if ofKey == nil {
			ofKey = map[jobRef]chunkKey{}
		}
		ref := jobRef{c.Tenant, c.JobId}
		to, isRepeated := ofKey[ref]
		if to.ordered = isRepeated; !isRepeated {
			to.shard, to.priority = s.ShardOf(c.Tenant, c.JobId), c.Template.GetPriority()
		}
		ofKey[ref] = to
	}
	return chunks(len(creates), func(i int) (chunkKey, int, bool) {
		c := creates[i]
		switch {
		case c == nil:
			return chunkKey{}, 0, false
		case fsm.IsKeyed(c):
			return ofKey[jobRef{c.Tenant, c.JobId}], max(c.SizeVT(), maxChunkBytes/fsm.MaxKeyedBatch), true
		}
		return chunkKey{shard: s.ShardOf(c.Tenant, c.JobId), priority: c.Template.GetPriority()}, max(c.SizeVT(), fsm.LeastJobBytes), true
	})
}
