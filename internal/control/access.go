package control

import (
	"context"
	"errors"
	"fmt"
)

// AccessLevel is the first state machine level whose binaries authenticate their callers.
const AccessLevel = 2

// FoundersKey is the access record that Bootstrap writes together with a new cluster's identity: the UUIDs of the seed's stores, as
// a JSON array. It lets the founding nodes agree on the cluster's first authentication mode before any of them serves.
const FoundersKey = "founders"

var (
	// ErrAccessChanged means that the access records have changed since they were read.
	ErrAccessChanged = errors.New("the access records were changed concurrently")
	// ErrUpgradeIncomplete means that a store last ran a binary below AccessLevel.
	ErrUpgradeIncomplete = errors.New("access control needs every node to be upgraded")
)

// AccessPlane stores the records that identify callers, such as the hashes of tokens. Their values are opaque to the control plane.
// Unlike settings, they are not copied into the shards. Etcd and MemoryPlane implement it, and it is safe for concurrent use.
type AccessPlane interface {
	// ReadAccess reads all records at one revision. Errors: ErrUnavailable.
	ReadAccess(ctx context.Context) (AccessRecords, error)
	// AccessRevision returns the revision that ReadAccess would return. Errors: ErrUnavailable.
	AccessRevision(ctx context.Context) (int64, error)
	// ChangeAccess applies a change atomically and returns the new revision. Errors: ErrAccessChanged, ErrUpgradeIncomplete,
	// ErrUnavailable.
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
	// Fenced reports whether binaries below AccessLevel are refused when they register.
	Fenced bool
}

// AccessChange is a change of at most 100 access records.
type AccessChange struct {
	// Revision must still be the current one.
	Revision int64
	// Values holds the new values by key. A nil value deletes its record.
	Values map[string][]byte
	// Fenced is the new value of AccessRecords.Fenced.
	Fenced bool
}

// CheckAccessChange refuses a change that a store could ignore because its binary is too old. Only the founders may always be changed.
func CheckAccessChange(c AccessChange, stores []StoreRecord) error {
	if _, ok := c.Values[FoundersKey]; ok && len(c.Values) == 1 && !c.Fenced {
		return nil
	}
	for _, s := range stores {
		if s.State != StoreGone && s.Level < AccessLevel {
			return fmt.Errorf("%w: node %q last ran an older release; upgrade and start it, or remove it", ErrUpgradeIncomplete, s.Name)
		}
	}
	return nil
}
