package jobid

import "strings"

// keyPrefix marks an ordered key: an idempotency key that contains the id of its job.
const keyPrefix = "carillon-job-id."

// KeyInID is the stored key hash of a job whose id was derived from its idempotency key.
const KeyInID = 1

// NewKey returns an ordered key for a new id. A server that does not know such keys hashes them like any other, so a retry there would
// create a second job. Use them only once the cluster has said that all its nodes know them.
func NewKey() string { return keyPrefix + New() }

// FromKey returns the id in an ordered key, and false for any other key. Its result must never change between versions.
func FromKey(key string) (id string, ok bool) {
	id, ok = strings.CutPrefix(key, keyPrefix)
	return id, ok && isWellFormed(id)
}
