package replica

import (
	"go.etcd.io/raft/v3/raftpb"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/store"
)

// This file lets simulations check a cluster's invariants from outside. Production code does not use it.

// Inspection is the state of a shard's replica.
type Inspection struct {
	Status
	// Chain belongs to Status.Applied: equal indexes have equal chains on all replicas.
	Chain uint64
	// Applying is true while an Apply has left the loop. The stored rows may then be ahead of Status.Applied.
	Applying bool
}

// Inspect returns the state of the shard's replica; ok is false if this store has none.
func (c *Core) Inspect(shard uint32) (at Inspection, ok bool) {
	r := c.replicas.byID[shard]
	if r == nil {
		return Inspection{}, false
	}
	return Inspection{Status: c.statusOf(r), Chain: r.applied.chain, Applying: r.applying != nil}, true
}

// LogTerm returns the term of the entry at index; ok is false if the index is beyond the local log or truncated.
func (c *Core) LogTerm(shard uint32, index uint64) (term uint64, ok bool) {
	r := c.replicas.byID[shard]
	if r == nil || index < r.log.truncated.index || index > r.log.last {
		return 0, false
	}
	return r.log.termAt(index), true
}

// CreateLearner is like the function CreateLearner, but uses this Core's engine and injected faults.
func (c *Core) CreateLearner(shard uint32, id, gen uint64) error {
	return createLearner(c.engine, shard, id, gen, c.cfg.Faults)
}

// Chain is the hash chain at Applied.
func (s *ReplicaState) Chain() uint64 { return s.applied.chain }

// Term is the highest term the replica has seen.
func (s *ReplicaState) Term() uint64 { return s.hard.term }

// Vote returns the replica that this one voted for in Term, or 0 if it has not voted.
func (s *ReplicaState) Vote() uint64 { return s.hard.vote }

// Holds reports whether rows contain a shard's entry at index, either in the log or already applied. An entry in the
// log must have the given term, unless term is 0.
func Holds(rows store.Source, shard uint32, index, term uint64) (bool, error) {
	row, ok, err := rows.Get(logKey(shard, index))
	if err != nil {
		return false, err
	}
	if ok {
		e, err := decodeLogRow(index, row)
		return err == nil && (term == 0 || e.GetTerm() == term), err
	}
	row, ok, err = rows.Get(rowKey(shard, keys.KindApplied))
	if err != nil || !ok {
		return false, err
	}
	applied, err := decodeApplied(row)
	return err == nil && applied.index >= index, err
}

// Promise is what a raft message asserts about its sender's durable state. Appended means that the entry at Index is
// on the sender's disk. Voted means that the sender has voted for the recipient in Term.
type Promise struct {
	From, To, Term, Index uint64
	Appended, Voted       bool
}

// Promise returns what m asserts; ok is false for messages whose term need not be the sender's own.
func (m PeerMessage) Promise() (p Promise, ok bool) {
	p = Promise{From: m.Message.GetFrom(), To: m.Message.GetTo(), Term: m.Message.GetTerm(), Index: m.Message.GetIndex()}
	accepted := !m.Message.GetReject()
	switch m.Message.GetType() {
	case raftpb.MsgVote, raftpb.MsgApp, raftpb.MsgHeartbeat:
		return p, true
	case raftpb.MsgAppResp:
		p.Appended = accepted
		return p, true
	case raftpb.MsgVoteResp:
		p.Voted = accepted
		return p, true
	}
	return Promise{}, false
}

// Kept reports whether the sender's synced rows support an acknowledgement or vote that it has sent.
//
// Rows of a later term always do: a replica's actions in one term precede those in a later term, and the disk
// preserves that order. A later leader may have overwritten the entry by then, and if both appends came in one turn,
// the entry was never on disk by itself. That is indistinguishable from an entry that was synced, acknowledged slowly,
// and overwritten in the meantime.
func (p Promise) Kept(rows store.Source, shard uint32) (bool, error) {
	hard, err := loadRow(rows, shard, keys.KindHardState, decodeHardState)
	switch {
	case err != nil || hard.term < p.Term:
		return false, err
	case hard.term > p.Term:
		return true, nil
	case p.Voted && hard.vote != p.To:
		return false, nil
	case p.Appended:
		return Holds(rows, shard, p.Index, 0)
	}
	return true, nil
}
