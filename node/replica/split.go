package replica

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// A split replaces a shard, the parent, by two children whose rows are a function of the parent's rows at the seal. The parent's
// log only begins, cancels or seals a split. Everything else is local to each replica, and follows from the parent's meta row:
//
//	meta row   local copy              action
//	no split   any                     discard the copy
//	begun      none                    start a copy
//	begun      any                     mirror writes; CopyPiece copies the older rows
//	sealed     verified                create the children
//	sealed     none or not verified    start a new copy, and create the children when it is complete
//
// The same rules therefore apply after an entry, a restart and a snapshot. The copy is stored in the children's key spans, outside
// the parent's hash chain and snapshots. It becomes two replicas when their raft state is written; see split_seal.go.

// CopyState says how far one replica has got with the children of a split.
type CopyState uint8

// The values from CopyRunning to CopyMismatch are stored.
const (
	// CopyNone means that the replica has no copy.
	CopyNone CopyState = iota
	// CopyRunning means that some rows remain to be copied.
	CopyRunning
	// CopyComplete means that the copy has every row, and has not been checked.
	CopyComplete
	// CopyVerified means that CheckCopy found the copy correct.
	CopyVerified
	// CopyMismatch means that CheckCopy found the copy wrong. It will never be used.
	CopyMismatch
	// ChildrenStarted means that this store has, or has had, a replica of a child. Nothing more is copied.
	ChildrenStarted
)

// SplitStatus describes a shard's split on one replica. It is zero if the shard has none.
type SplitStatus struct {
	// Version is the first map version that has the children.
	Version uint64
	// Heir takes the parent's slots below Pivot, and Other takes the rest.
	Heir, Other uint32
	Pivot       uint16
	// Sealed is true once the parent has permanently stopped serving.
	Sealed bool
	Copy   CopyState
	// Rows and Bytes measure what the current copy has read from the parent.
	Rows, Bytes uint64
}

// splittable is a Machine whose shard can be split.
type splittable interface{ Meta() *storagev1.Meta }

// splitState is a replica's part in its shard's split.
type splitState struct {
	// copy is nil unless the children's key spans hold a copy.
	copy *localCopy
	// startedHeir is the heir of the split that has reached ChildrenStarted, or 0.
	startedHeir uint32
	// detached is true if the children will come from snapshots instead; see Core.Detach.
	detached bool
	// sealReported is true once the Sealed event has been emitted.
	sealReported bool
}

// meta returns the shard's applied meta row, or nil if its Machine has none. Only the fields about splits may be read, because the
// others are missing while an Apply is running.
func (r *replica) meta() *storagev1.Meta {
	if r.applying != nil {
		return r.applying.meta
	}
	return metaOf(r.machine)
}

func metaOf(m Machine) *storagev1.Meta {
	if machine, ok := m.(splittable); ok {
		return machine.Meta()
	}
	return nil
}

func (r *replica) splitStatus() SplitStatus {
	meta := r.meta()
	split := meta.GetSplit()
	if split == nil {
		return SplitStatus{}
	}
	s := SplitStatus{Version: split.MapVersion, Heir: split.Heir, Other: split.Other, Pivot: uint16(split.Pivot), Sealed: meta.Seal != nil}
	if lc := r.split.copy; lc != nil {
		s.Copy = lc.state
		s.Rows, s.Bytes = lc.rows.Copied()
	} else if r.split.startedHeir == split.Heir {
		s.Copy = ChildrenStarted
	}
	return s
}

// splitter keeps the local copies of shards that are being split, and ends the service of sealed parents.
type splitter struct {
	cfg      *Config
	engine   store.Engine
	replicas *replicaSet
	out      *outbox
	proposer *proposer
	reader   *readIndexer
}

// follow brings the local copy in line with the meta row, by the rules at the top of this file.
func (sp *splitter) follow(r *replica, w *write) error {
	meta := r.meta()
	if r.installing != nil {
		return nil
	}
	if lc := r.split.copy; lc != nil && (r.split.detached || !lc.isUsable(meta)) {
		r.split.discard(w.batch)
	}
	if meta.GetSplit() == nil {
		return nil
	}
	if r.split.copy == nil && r.split.startedHeir != meta.Split.Heir && !r.split.detached {
		if err := r.split.begin(sp.engine, meta.Split, r.applied.index); err != nil {
			return fmt.Errorf("begin to split: %w", err)
		}
	}
	if meta.Seal == nil {
		return nil
	}
	if lc := r.split.copy; lc != nil && lc.state != CopyRunning {
		lc.createChildren(w.batch, meta, r.identity, r.hard.term)
		w.births = append(w.births, birth{parent: r, copy: lc})
		r.split.copy, r.split.startedHeir = nil, meta.Split.Heir
	}
	sp.reportSeal(r)
	return nil
}

// Detach stops a parent from creating its children until the Core restarts, and discards its copy. Once done reports success, empty
// replicas of its descendants may be created although the parent keeps its rows. A sealed parent that is still copying is left
// alone, and done reports ErrSplitPending.
func (c *Core) Detach(parent uint32, done func(error)) {
	r := c.replicas.byID[parent]
	switch {
	case r == nil:
		c.out.deliverDone(done, ErrNoReplica)
	case r.meta().GetSeal() != nil && r.split.copy != nil:
		c.out.deliverDone(done, ErrSplitPending)
	default:
		r.split.detached = true
		c.replicas.markDirty(r)
		c.out.deliverDone(done, nil)
	}
}

// begin starts an empty copy at the parent's applied index, unless the children have been started.
func (s *splitState) begin(source store.Source, split *storagev1.Split, applied uint64) error {
	started, err := hasStarted(source, split)
	switch {
	case err != nil:
		return err
	case started:
		s.startedHeir = split.Heir
	default:
		s.copy = newLocalCopy(split, applied)
	}
	return nil
}

// discard deletes the copy, if there is one.
func (s *splitState) discard(b store.Batch) {
	if s.copy != nil {
		s.copy.discard(b)
		s.copy = nil
	}
}

// stateFor returns the state to which the replica applies an entry. During a split, it mirrors the entry's writes into b.
func (sp *splitter) stateFor(r *replica, b store.Batch) rows.State {
	lc := r.split.copy
	if lc == nil {
		return &r.state
	}
	if sp.cfg.Faults.SplitSkipsDeletes && lc.state == CopyVerified {
		b = withoutDeletes{b}
	}
	lc.unsaved = true
	return lc.rows.Mirror(&r.state, lc.childrenIn(b))
}

// withoutDeletes implements Faults.SplitSkipsDeletes.
type withoutDeletes struct{ store.Batch }

func (withoutDeletes) Delete([]byte) {}
