package control

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
)

// MaxReplicas is the replication factor of a shard. Each replica is on a different store.
const MaxReplicas = 3

var (
	// ErrDeposed means that the controller's term has ended, and another store may be the controller. Nothing was
	// changed.
	ErrDeposed = errors.New("controller's term has ended")
	// ErrNoShard and ErrNoStore mean that the named shard or store does not exist.
	ErrNoShard = errors.New("no such shard")
	ErrNoStore = errors.New("no such store")
	// ErrMoved means that a shard change was based on a published configuration or on regions that have since changed,
	// or that a split has since frozen the placement. Nothing was changed.
	ErrMoved = errors.New("shard's published configuration has changed")
	// ErrStoreGone means that the store was declared lost and its replicas are being replaced. The store cannot
	// return, but its node can, with an empty data directory.
	ErrStoreGone = errors.New("store was declared gone")
	// ErrOldBinary means that a new store's binary does not support the state machine level that all other stores
	// support, and may therefore be using already.
	ErrOldBinary = errors.New("binary is older than the cluster's")
)

// GenError reports that a shard change was based on a generation that is not the current one.
type GenError struct {
	Shard    uint32
	Expected uint64
	Current  uint64
}

func (e *GenError) Error() string {
	return fmt.Sprintf("shard %d has generation %d, not %d", e.Shard, e.Current, e.Expected)
}

// StoreState is the desired state of a store.
type StoreState string

const (
	StoreUp StoreState = "up"
	// StoreDraining means that the store receives nothing new, and keeps its replicas only until they have moved
	// elsewhere.
	StoreDraining StoreState = "draining"
	// StoreGone means that the store is lost permanently. Its replicas are replaced, and it cannot register again.
	StoreGone StoreState = "gone"
)

// ValidateStoreState returns an error unless s is a known state.
func ValidateStoreState(s StoreState) error {
	switch s {
	case StoreUp, StoreDraining, StoreGone:
		return nil
	}
	return fmt.Errorf("store state %q is unknown", string(s))
}

// StoreRecord is a registered store.
type StoreRecord struct {
	UUID string
	// Name and NodeID identify the store's node. A node that has lost its disk has two stores with the same name, of
	// which the newer has the higher id.
	Name   string
	NodeID uint64
	Addr   string
	// Boots counts the store's starts, and BootID identifies the last one that registered.
	Boots  uint64
	BootID string
	State  StoreState
	// Level is the highest state machine level that the store's binary supported at its last start.
	Level uint32
	// Locality is where the store's node ran at its last start.
	Locality Locality
	// Live is true while the store holds its lease.
	Live bool
}

// IsUp reports whether the store is live and not draining.
func IsUp(s StoreRecord) bool { return s.Live && s.State == StoreUp }

// CommonLevel returns the highest state machine level that all stores support, ignoring stores that are gone. It
// returns 0 if there are no stores.
func CommonLevel(stores []StoreRecord) (level uint32) {
	first := true
	for _, s := range stores {
		if s.State != StoreGone && (first || s.Level < level) {
			level, first = s.Level, false
		}
	}
	return level
}

// CheckLevel rejects a new store whose binary cannot read what the other stores may already have written.
func CheckLevel(store Store, others []StoreRecord) error {
	if level := CommonLevel(others); store.Level < level {
		return fmt.Errorf("%w: it supports level %d, the cluster is at %d; start the node with a newer binary",
			ErrOldBinary, store.Level, level)
	}
	return nil
}

// Actual is a shard's actual configuration, as published by its leader.
type Actual struct {
	Shard uint32
	// Epoch identifies the leadership that published the record. Gen is the desired generation that the group has
	// reached.
	Epoch uint64
	Gen   uint64
	// Voters and Learners are the applied configuration, sorted by replica id.
	Voters   []Replica
	Learners []Replica
}

// newerThan reports whether a may replace stored. It may unless it has an older epoch, or the same epoch and an older
// generation.
func (a Actual) newerThan(stored Actual) bool {
	if a.Epoch != stored.Epoch {
		return a.Epoch > stored.Epoch
	}
	return a.Gen >= stored.Gen
}

// Basis identifies the records on which a shard change was based. The change succeeds only if all are still current.
type Basis struct {
	// Wanted is the desired generation that the change replaces. Told is the generation of the published Actual
	// record, or 0 if there is none yet.
	Wanted, Told uint64
	// Regions is the revision of RegionsRecord, so that no voter is placed in a region that has ceased to be the home.
	Regions int64
}

// BasisOf returns the basis of a change that Place computed from v.
func (v View) BasisOf(next Shard) Basis {
	return Basis{Wanted: next.Gen - 1, Told: v.Actual[next.ID].Gen, Regions: v.Regions.Revision}
}

// Term is one store's tenure as the controller.
type Term struct {
	// guard is the term's fencing token. The control plane holds it while the term lasts, and never reuses it.
	guard int64
	lost  chan struct{}
	once  sync.Once
}

// NewTerm starts a term with a fencing token. Only the implementations of Plane call it.
func NewTerm(guard int64) *Term { return &Term{guard: guard, lost: make(chan struct{})} }

// TermGuard returns the fencing token that was passed to NewTerm.
func TermGuard(t *Term) int64 { return t.guard }

// Lost returns a channel that is closed when the term is known to have ended. Writes under the term are rejected from
// the moment it really ended, which may be earlier.
func (t *Term) Lost() <-chan struct{} { return t.lost }

// EndTerm closes the term's Lost channel. It may be called more than once.
func EndTerm(t *Term) { t.once.Do(func() { close(t.lost) }) }

// SuccessorShard checks that next may replace stored, given the published configuration actual. done is true if next
// is already stored. Both Plane implementations call it, so the rule is defined only here.
//
// A dropped replica may be desired again until a desired configuration without it has been published. It is not
// destroyed before then, because only the currently desired generation can be published.
func SuccessorShard(stored Shard, actual Actual, next Shard, by Basis) (done bool, err error) {
	if next.Gen == by.Wanted+1 && reflect.DeepEqual(stored, next) {
		return true, nil
	}
	if stored.Gen != by.Wanted {
		return false, &GenError{Shard: next.ID, Expected: by.Wanted, Current: stored.Gen}
	}
	switch {
	case actual.Gen != by.Told, stored.Frozen:
		return false, ErrMoved
	case next.Gen != by.Wanted+1:
		return false, fmt.Errorf("change shard %d: generation %d does not follow %d", next.ID, next.Gen, by.Wanted)
	case next.NextRID < stored.NextRID:
		return false, fmt.Errorf("change shard %d: NextRID decreases from %d to %d", next.ID, stored.NextRID, next.NextRID)
	case len(next.Replicas) == 0:
		return false, fmt.Errorf("change shard %d: no replica is left", next.ID)
	}
	before := map[Replica]bool{}
	for _, r := range AllReplicas(stored) {
		before[r] = true
	}
	if actual.Gen != stored.Gen {
		for _, r := range slices.Concat(actual.Voters, actual.Learners, stored.Dropped) {
			before[r] = true
		}
	}
	stores := make(map[string]bool, len(next.Replicas))
	ids := make(map[uint64]bool, len(next.Replicas))
	for _, r := range AllReplicas(next) {
		isNew := r.RID >= stored.NextRID && r.RID < next.NextRID
		if !before[r] && !isNew {
			return false, fmt.Errorf("change shard %d: replica id %d was used before or has not been assigned", next.ID, r.RID)
		}
		if r.Store == "" || stores[r.Store] || ids[r.RID] {
			return false, fmt.Errorf("change shard %d: replica %d on store %q is listed twice", next.ID, r.RID, r.Store)
		}
		stores[r.Store], ids[r.RID] = true, true
	}
	return false, nil
}

// AllReplicas returns the desired voters and standbys.
func AllReplicas(s Shard) []Replica { return slices.Concat(s.Replicas, s.Standbys) }

// CloneShard returns a deep copy of s.
func CloneShard(s Shard) Shard {
	s.Replicas, s.Standbys, s.Dropped = slices.Clone(s.Replicas), slices.Clone(s.Standbys), slices.Clone(s.Dropped)
	return s
}

func (a Actual) clone() Actual {
	a.Voters, a.Learners = slices.Clone(a.Voters), slices.Clone(a.Learners)
	return a
}

// HasVoterOn reports whether one of the desired voters of s is on store.
func HasVoterOn(s Shard, store string) bool {
	return slices.ContainsFunc(s.Replicas, func(r Replica) bool { return r.Store == store })
}

// ReplicaDropper lets an operator remove one of a shard's three replicas, so that the controller creates it again under
// a new id. This is the only exception to the rule that a shard never has two replicas. Etcd and MemoryPlane implement
// it.
//
// The removal comes first even if a store is free for the new replica, so that it cannot be copied from the old one. It
// is a single write, and the addition is the controller's ordinary work, so the caller may fail at any point.
type ReplicaDropper interface {
	// DropReplica stores a placement that WithoutReplica returned. Unlike ChangeShard, it needs no controller's term.
	// Errors: *GenError, ErrMoved, ErrNoShard, ErrUnavailable.
	DropReplica(ctx context.Context, next Shard, by Basis) error
}
