package runs

import (
	"math"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// This file keeps the jobs of each sequence in order. Package executions consults it before an execution starts, and notifies it when one
// ends. Sequences belongs to one fsm.Machine and is not safe for concurrent use.
//
// Each unfinished job has one row. That of the head has a fixed key, so that checking it takes no scan, and those of the followers are
// keyed by position. When the head leaves, the first follower's row takes its place:
//
//	head: a    17: b    23: c        a ends        head: b    23: c
//
// If b is blocked by then, a wake admits it. Otherwise it finds that it is the head when it falls due.

// Sequences stores the members of sequences. Its methods do nothing for an execution that is in none.
type Sequences struct {
	Tx    *txn.Tx
	Wakes *txn.Wakes
}

func isMember(e *storagev1.Execution) bool { return e.Template.GetSequence() != nil }

func memberOf(e *storagev1.Execution) *storagev1.SequenceMember {
	return &storagev1.SequenceMember{JobId: e.JobId, Incarnation: e.Incarnation, Position: rows.Position(e)}
}

// locate names the row that e has or would get, and returns the sequence's head, if it has one.
func (x *Sequences) locate(e *storagev1.Execution) (keys.SequenceRef, *storagev1.SequenceMember) {
	ref, head := keys.SequenceOf(e.Tenant, e.JobId, e.Template), rows.ReadHead(x.Tx, e)
	if head != nil && head.Position != rows.Position(e) {
		ref.Position = rows.Position(e)
	}
	return ref, head
}

// write stores m at ref, or removes the row if m is nil. head is the sequence's head before that.
func (x *Sequences) write(ref keys.SequenceRef, head, m *storagev1.SequenceMember) {
	if ref.IsHead() && head.GetDead() {
		x.Tx.Meta.StalledSequences--
	}
	if ref.IsHead() && m.GetDead() {
		x.Tx.Meta.StalledSequences++
	}
	if m == nil {
		x.Tx.Delete(ref.Key())
	} else {
		x.Tx.Put(ref.Key(), m)
	}
}

// Join stores e at its position, which for a new job is the end.
func (x *Sequences) Join(e *storagev1.Execution) {
	if isMember(e) {
		ref, head := x.locate(e)
		x.write(ref, head, memberOf(e))
	}
}

// Rejoin is Join for a dead letter that is about to be requeued. If it has given up its position, it goes to the end, unless that
// is behind a later dead letter of the same requeue. isSelected identifies those by their incarnation.
func (x *Sequences) Rejoin(e *storagev1.Execution, isSelected func(incarnation uint64) bool) {
	if isMember(e) && !rows.HoldsPosition(e) && !x.regainPosition(e, isSelected) {
		x.Tx.Meta.Incarnation++
		e.SequencePosition = x.Tx.Meta.Incarnation
	}
	x.Join(e)
}

// regainPosition gives e its original position if the next member is a selected dead letter. That is not running, so it can stop
// being the head.
func (x *Sequences) regainPosition(e *storagev1.Execution, isSelected func(incarnation uint64) bool) bool {
	ref, head := keys.SequenceOf(e.Tenant, e.JobId, e.Template), rows.ReadHead(x.Tx, e)
	if head == nil || x.Tx.Meta.Level < bound.OrderedRequeueLevel {
		return false
	}
	next := head
	if head.Position < e.Incarnation {
		next = x.firstFollower(ref.At(e.Incarnation))
	}
	if !next.GetDead() || next.Position == e.Incarnation || !isSelected(next.Incarnation) {
		return false
	}
	if next == head {
		x.write(ref, head, nil)
		x.write(ref.At(head.Position), nil, head)
	}
	e.SequencePosition = e.Incarnation
	return true
}

// firstFollower returns the first follower at or after a position, or nil.
func (x *Sequences) firstFollower(from keys.SequenceRef) (first *storagev1.SequenceMember) {
	rows.ScanFollowers(x.Tx, from, func(m *storagev1.SequenceMember) bool {
		first = m
		return false
	})
	return first
}

// Block reports whether e must wait for an earlier job. If so, it is woken when it becomes the head.
func (x *Sequences) Block(e *storagev1.Execution) bool {
	if !isMember(e) {
		return false
	}
	ref, head := x.locate(e)
	if ref.IsHead() {
		return false
	}
	m := memberOf(e)
	m.BlockedNominalMs = e.NominalMs
	x.write(ref, head, m)
	return true
}

// Fail applies the failure policy of e, which is becoming a dead letter. If it keeps its position, Fail stops it from expiring.
// One from a restore always does, so that requeueing all of them in any order runs them in the original one.
func (x *Sequences) Fail(e *storagev1.Execution) {
	switch {
	case !isMember(e):
	case e.Template.Sequence.ContinueOnFailure && !e.Restored:
		x.Leave(e)
	default:
		ref, head := x.locate(e)
		m := memberOf(e)
		m.Dead, e.ExpiresMs = true, rows.NeverExpires
		x.write(ref, head, m)
	}
}

// Leave removes e from its sequence. If it was the head, the next job takes over.
func (x *Sequences) Leave(e *storagev1.Execution) {
	if !isMember(e) {
		return
	}
	ref, head := x.locate(e)
	var next *storagev1.SequenceMember
	if ref.IsHead() {
		// Starting at the old head's position skips the storage engine's tombstones.
		if key, value := rows.First(x.Tx, ref.At(rows.Position(e)+1).Key(), ref.At(math.MaxUint64).Key()); key != nil {
			next = &storagev1.SequenceMember{}
			rows.MustDecode(key, value, next.UnmarshalVT)
			x.Tx.Delete(key)
		}
	}
	x.write(ref, head, next)
	if next.GetBlockedNominalMs() != 0 {
		x.Wakes.Request(keys.Identity{
			Tenant: e.Tenant, JobID: next.JobId, Incarnation: next.Incarnation,
			Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, NominalMS: next.BlockedNominalMs,
		})
	}
}

// IsHead reports whether e is the first job of its sequence, or is in none.
func (x *Sequences) IsHead(e *storagev1.Execution) bool {
	return !isMember(e) || rows.ReadHead(x.Tx, e).GetPosition() == rows.Position(e)
}

// Defer leaves the wake of the head e to a later entry.
func (x *Sequences) Defer(e *storagev1.Execution) {
	if atMS := x.Wakes.SetTimer(keys.IdentityOf(e)); isMember(e) {
		ref, head := x.locate(e)
		head.WakeMs = atMS
		x.Tx.Put(ref.Key(), head)
	}
}
