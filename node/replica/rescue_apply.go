package replica

import (
	"fmt"
	"math"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/store"
)

// ApplyAndAmend applies the rest of a shard's log, and then lets amend change the rows outside the log. It returns when the result is
// durable. The entries must be applied first, because they refer to each other's results, such as the fencing number of a lease.
//
// The store must not be running, and MakeSole must have made the replica the only member of its group. Every later member starts from
// a snapshot, and so has the amended rows too. So do the children of a split that have not started, because their copy is discarded.
func ApplyAndAmend(engine store.Engine, shard uint32, amend func(rows.State)) error {
	state, exists, err := Load(engine, shard)
	if err != nil {
		return err
	}
	if conf := state.Conf(); !exists || len(conf.Voters) != 1 || conf.Voters[0] != state.ID {
		return fmt.Errorf("amend shard %d: its replica is not the only member of its group", shard)
	}
	r, err := state.applyRest(engine)
	if err == nil {
		err = r.Amend(func(rows rows.State) error { amend(rows); return nil })
	}
	if err != nil {
		return fmt.Errorf("apply the log of shard %d: %w", shard, err)
	}
	return nil
}

// applyRest discards the replica's copy for a split, and applies every entry of its log. The caller must commit the result.
func (s *ReplicaState) applyRest(engine store.Engine) (*Replayer, error) {
	if err := s.discardCopy(engine); err != nil {
		return nil, err
	}
	r, err := newReplayer(engine, *s, saveApplied)
	for err == nil && r.Index() < s.log.last {
		err = s.replayNext(r)
	}
	return r, err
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

// replayNext applies as many of the log's next entries as fit in one message.
func (s *ReplicaState) replayNext(r *Replayer) error {
	entries, err := s.log.Entries(r.Index()+1, s.log.last+1, maxMessageBytes)
	for i := 0; err == nil && i < len(entries); i++ {
		e := entries[i]
		_, err = r.Apply(e.GetIndex(), e.GetTerm(), byte(e.GetType()), e.Data, math.MaxInt64)
	}
	return err
}
