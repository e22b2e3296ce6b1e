package control

import (
	"context"
	"errors"
)

// FoundersKey is the access record that Bootstrap writes together with a new cluster's identity: the UUIDs of the seed's stores, as
// a JSON array. It lets the founding nodes agree on the cluster's first authentication mode before any of them serves.
const FoundersKey = "founders"

// ErrAccessChanged means that the access records have changed since they were read.
var ErrAccessChanged = errors.New("the access records were changed concurrently")

// AccessPlane stores the records that identify callers, such as the hashes of tokens. Their values are opaque to the control plane.
// Unlike settings, they are not copied into the shards. Etcd and MemoryPlane implement it, and it is safe for concurrent use.
type AccessPlane interface {
	// ReadAccess reads all records at one revision. Errors: ErrUnavailable.
	ReadAccess(ctx context.Context) (AccessRecords, error)
	// AccessRevision returns the revision that ReadAccess would return. Errors: ErrUnavailable.
	AccessRevision(ctx context.Context) (int64, error)
	// ChangeAccess applies a change atomically and returns the new revision. Errors: ErrAccessChanged, ErrUnavailable.
	ChangeAccess(ctx context.Context, change AccessChange) (int64, error)
	// WatchAccess calls fn whenever the revision may have changed. When ctx ends, it returns ctx's error. fn must neither block nor
	// call the plane.
	WatchAccess(ctx context.Context, fn func()) error
}

// AccessRecords holds all access records by key.
type AccessRecords struct {
	// Revision increases with every change. It is 0 before the first.
	Revision int64
	Values   map[string][]byte
	// Fenced reports whether version 0.1.0, which does not authenticate its callers, is refused when it registers.
	// Every change sets it.
	Fenced bool
}

// AccessChange is a change of at most 100 access records.
type AccessChange struct {
	// Revision must still be the current one.
	Revision int64
	// Values holds the new values by key. A nil value deletes its record.
	Values map[string][]byte
}
