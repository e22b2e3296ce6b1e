package replica

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// rescueTerms is how far a rescue raises a group's term. It keeps the messages of replicas that were presumed lost in
// an older term, even if those replicas have held elections among themselves in the meantime.
const rescueTerms = 1000

// Sole describes a replica that is to become the only member of its group.
type Sole struct {
	State ReplicaState
	// Store is the replica's store. Gen is the placement generation in which it is the only member.
	Store string
	Gen   uint64
	// Epoch is the shard's highest epoch known to the control plane.
	Epoch uint64
}

// LogEnd returns the index of the last log entry, and Commit the highest index locally known to be committed.
func (s *ReplicaState) LogEnd() uint64 { return s.log.last }
func (s *ReplicaState) Commit() uint64 { return s.hard.commit }

// Gen returns the placement generation; see Status.Gen.
func (s *ReplicaState) Gen() uint64 { return s.gen }

// LastID returns the highest replica id of the group that this replica knows of.
func (s *ReplicaState) LastID() uint64 {
	ids := slices.Concat(s.conf.GetVoters(), s.conf.GetLearners(), s.conf.GetVotersOutgoing(), slices.Collect(maps.Keys(s.Stores)))
	return max(s.ID, slices.Max(append(ids, 0)))
}

// CanBeSole returns an error if the replica cannot become the only member of its group. Only a voter can: everything
// that the group acknowledged was on a majority of the voters, so a voter has as much of it as any single disk can
// have.
func (s *ReplicaState) CanBeSole() error {
	switch {
	case len(s.conf.GetVoters()) == 0:
		return errors.New("the local replica was never filled by a snapshot")
	case slices.Contains(s.conf.GetLearners(), s.ID):
		return errors.New("the local replica is a learner")
	case !slices.Contains(s.conf.GetVoters(), s.ID) && !slices.Contains(s.conf.GetVotersOutgoing(), s.ID):
		return errors.New("the local replica is not a member of the group")
	}
	return nil
}

// CanDerive returns an error if a replica of the parent on this store cannot supply a missing child of a split.
func CanDerive(source store.Source, split *storagev1.Split) error {
	started, err := hasStarted(source, split)
	if err == nil && started {
		err = errors.New("it has no replica here, and this store has already finished the split that created it")
	}
	return err
}

// MakeSole atomically makes each replica the only voter of its group, and returns when that is durable. Every entry in
// their logs then counts as committed, except for unapplied configuration changes, which refer to lost replicas.
//
// The store must not be running. MakeSole cannot be undone: entries that only other replicas have are lost. Repeating
// it raises the terms again and changes nothing else.
func MakeSole(engine store.Engine, soles []Sole) error {
	b := engine.NewBatch()
	for _, s := range soles {
		if err := makeSole(b, s); err != nil {
			return fmt.Errorf("make replica %d the only member of shard %d: %w", s.State.ID, s.State.Shard, err)
		}
	}
	wait, err := engine.Commit(b, true)
	if err == nil {
		err = wait()
	}
	if err != nil {
		return fmt.Errorf("make replicas the only members of their shards: %w", err)
	}
	return nil
}

// BeginAnew deletes a shard's rows and replaces its replica with a new single-member group, in preparation for
// MakeSole. The id must never have been used, and state writes the initial rows. BeginAnew returns when the result is
// durable. The store must not be running.
func BeginAnew(engine store.Engine, shard uint32, id uint64, state func(store.Batch)) error {
	next, err := loadTombstone(engine, shard)
	if err == nil && id < next {
		err = ErrReplicaGone
	}
	if err != nil {
		return fmt.Errorf("recreate shard %d: %w", shard, err)
	}
	b := engine.NewBatch()
	if err := discardStoredCopy(engine, b, shard); err != nil {
		return fmt.Errorf("recreate shard %d: %w", shard, err)
	}
	b.DeleteRange(store.Span(shard))
	b.Set(tombstoneKey(shard), encodeTombstone(id))
	Seed{Shard: shard, ID: id, Voters: []uint64{id}}.write(b)
	state(b)
	wait, err := engine.Commit(b, true)
	if err == nil {
		err = wait()
	}
	if err != nil {
		return fmt.Errorf("recreate shard %d: %w", shard, err)
	}
	return nil
}

func makeSole(b store.Batch, s Sole) error {
	self := s.State
	if err := self.CanBeSole(); err != nil {
		return err
	}
	if s.Gen < self.gen {
		return fmt.Errorf("generation %d is older than its own, %d", s.Gen, self.gen)
	}
	hard := self.hard
	hard.term, hard.vote = max(hard.term, s.Epoch)+rescueTerms, 0
	b.Set(rowKey(self.Shard, keys.KindHardState), encodeHardState(hard))
	b.Set(rowKey(self.Shard, keys.KindConfState), encodeIdentity(identity{
		id: self.ID, gen: s.Gen, stores: map[uint64]string{self.ID: s.Store},
		conf: &raftpb.ConfState{Voters: []uint64{self.ID}},
	}))
	return self.voidChanges(b)
}

// voidChanges replaces the unapplied configuration changes in the log with empty entries.
func (s *ReplicaState) voidChanges(b store.Batch) error {
	for next := s.applied.index + 1; next <= s.log.last; {
		entries, err := s.log.Entries(next, s.log.last+1, maxMessageBytes)
		if err != nil {
			return err
		}
		for _, e := range entries {
			if e.GetType() != raftpb.EntryNormal {
				void := newEntry(raftpb.EntryNormal, e.GetTerm(), e.GetIndex(), nil)
				b.Set(logKey(s.Shard, e.GetIndex()), encodeLogRow(void))
			}
		}
		next += uint64(len(entries))
	}
	return nil
}
