package replica

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/store"
	"go.etcd.io/raft/v3/raftpb"
)

// ApplyAndAmend applies the rest of a shard's log, and then lets amend change the rows outside the log. It returns when the result is
// durable. The entries must be applied first, because they refer to each other's results, such as the fencing number of a lease.
//
// The store must not be running, and MakeSole must have made the replica the only member of its group. Every later member starts from
// a snapshot, and so has the amended rows too. So do the children of a split that have not started, because their copy is discarded.
func ApplyAndAmend(engine store.Engine, shard uint32, amend func(fsm.State)) error {
	state, exists, err := Load(engine, shard)
	if err != nil {
		return err
	}
	if conf := state.Conf(); !exists || len(conf.Voters) != 1 || conf.Voters[0] != state.ID {
		return fmt.Errorf("amend shard %d: its replica is not the only member of its group", shard)
	}
	if err := state.discardCopy(engine); err != nil {
		return fmt.Errorf("amend shard %d: %w", shard, err)
	}
	rows := store.NewShard(engine, shard, store.NewCache(0))
	var machine *fsm.Machine
	err = guard(rows, func() { machine = fsm.Open(shard, rows) })
	for err == nil && state.applied.index < state.log.last {
		if err = state.applyNext(machine, rows); err == nil {
			err = state.commitRows(engine, rows)
		}
	}
	if err == nil {
		err = guard(rows, func() { amend(rows) })
	}
	if err == nil {
		err = state.commitRows(engine, rows)
	}
	if err != nil {
		return fmt.Errorf("apply the log of shard %d: %w", shard, err)
	}
	return nil
}

// discardCopy deletes the replica's copy for a split, if it has one.
func (s *ReplicaState) discardCopy(engine store.Engine) error {
	if s.copy == nil {
		return nil
	}
	b := engine.NewBatch()
	s.copy.discard(b)
	s.copy = nil
	_, err := engine.Commit(b, false)
	return err
}

// applyNext applies as many of the next entries as fit in one message.
func (s *ReplicaState) applyNext(machine *fsm.Machine, rows *store.Shard) error {
	entries, err := s.log.Entries(s.applied.index+1, s.log.last+1, maxMessageBytes)
	if err != nil {
		return err
	}
	state := &recorder{rows: rows}
	for _, e := range entries {
		state.begin(s.applied.chain, e)
		if e.GetType() == raftpb.EntryNormal && len(e.Data) > 0 {
			entry, err := decodeEntry(nil, e)
			if err == nil {
				err = guard(rows, func() { machine.Apply(state, e.GetIndex(), entry) })
			}
			if err != nil {
				return fmt.Errorf("entry %d: %w", e.GetIndex(), err)
			}
		}
		s.applied = appliedState{position: position{index: e.GetIndex(), term: e.GetTerm()}, chain: state.sum()}
	}
	return nil
}

// commitRows durably stores the pending writes of rows together with the applied index.
func (s *ReplicaState) commitRows(engine store.Engine, rows *store.Shard) error {
	b := engine.NewBatch()
	if err := rows.Flush(b); err != nil {
		return err
	}
	b.Set(rowKey(s.Shard, fsm.KindApplied), encodeApplied(s.applied))
	wait, err := engine.Commit(b, true)
	if err != nil {
		return err
	}
	rows.Committed()
	return wait()
}
