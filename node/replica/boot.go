package replica

import (
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/store"
)

// groupStart is the position after which a new group's log begins. It is not zero, so that no replica can mistake an
// empty disk for an empty group.
var groupStart = position{index: 10, term: 5}

// Seed describes a replica to be written by Bootstrap. Every store of a group writes the same Voters and its own ID.
type Seed struct {
	Shard  uint32
	ID     uint64
	Voters []uint64
}

// ReplicaState is a replica's state as stored on disk, checked for consistency. Load returns it and New takes it.
type ReplicaState struct {
	Shard uint32
	// ID is the replica's id within its group. Ids are never reused.
	ID uint64
	// Stores maps the group's replica ids to store names, as known when the replica last ran; see Core.Want.
	Stores map[uint64]string

	conf    *raftpb.ConfState
	gen     uint64
	hard    hardState
	applied appliedState
	log     *raftLog
	copy    *localCopy
}

// Applied returns the index of the last entry applied to the shard's rows.
func (s *ReplicaState) Applied() uint64 { return s.applied.index }

// Conf returns the group's applied configuration. It is empty while the replica waits for its first snapshot.
func (s *ReplicaState) Conf() Conf { return confOf(s.conf) }

// Bootstrap writes the initial rows of new replicas and returns when they are durable. If this store already has a
// replica of one of the shards, it writes nothing and returns an error.
func Bootstrap(engine store.Engine, seeds []Seed) error {
	b := engine.NewBatch()
	for _, s := range seeds {
		if !slices.Contains(s.Voters, s.ID) || s.ID == 0 {
			return fmt.Errorf("bootstrap shard %d: replica %d is not among voters %v", s.Shard, s.ID, s.Voters)
		}
		_, exists, err := engine.Get(rowKey(s.Shard, keys.KindConfState))
		if err != nil {
			return fmt.Errorf("bootstrap shard %d: %w", s.Shard, err)
		}
		if exists {
			return fmt.Errorf("bootstrap shard %d: a replica already exists on this store", s.Shard)
		}
		s.write(b)
	}
	wait, err := engine.Commit(b, true)
	if err == nil {
		err = wait()
	}
	if err != nil {
		return fmt.Errorf("bootstrap shards: %w", err)
	}
	return nil
}

func (s Seed) write(b store.Batch) {
	conf := &raftpb.ConfState{Voters: slices.Clone(s.Voters)}
	writeNewReplica(b, s.Shard, identity{id: s.ID, conf: conf, gen: 1}, groupStart, groupStart.term)
}

// writeNewReplica writes the raft state of a replica that has never voted, and whose empty log begins after start.
func writeNewReplica(b store.Batch, shard uint32, self identity, start position, term uint64) {
	b.Set(rowKey(shard, keys.KindConfState), encodeIdentity(self))
	b.Set(rowKey(shard, keys.KindHardState), encodeHardState(hardState{term: term}))
	b.Set(rowKey(shard, keys.KindApplied), encodeApplied(appliedState{position: start}))
	b.Set(rowKey(shard, keys.KindTruncated), encodePosition(start))
}

// Load reads a shard's replica; ok is false if this store has none, or only the remains of a removed one. An error names the row that is
// missing, unreadable or inconsistent with another. The replica's log continues to read from source.
func Load(source store.Source, shard uint32) (s ReplicaState, ok bool, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("load replica of shard %d: %w", shard, err)
		}
	}()
	self, exists, isRemoved, err := loadIdentity(source, shard)
	if err != nil || !exists || isRemoved {
		return ReplicaState{}, false, err
	}
	s = ReplicaState{Shard: shard, ID: self.id, conf: self.conf, gen: self.gen, Stores: self.stores}
	if s.hard, err = loadRow(source, shard, keys.KindHardState, decodeHardState); err != nil {
		return ReplicaState{}, false, fmt.Errorf("hard state: %w", err)
	}
	if s.applied, err = loadRow(source, shard, keys.KindApplied, decodeApplied); err != nil {
		return ReplicaState{}, false, fmt.Errorf("applied index: %w", err)
	}
	truncated, err := loadRow(source, shard, keys.KindTruncated, decodePosition)
	if err != nil {
		return ReplicaState{}, false, fmt.Errorf("truncated index: %w", err)
	}
	if s.log, err = loadLog(source, shard, truncated); err != nil {
		return ReplicaState{}, false, err
	}
	if s.copy, err = loadCopy(source, shard); err != nil {
		return ReplicaState{}, false, err
	}
	s.hard.commit = max(s.applied.index, s.hard.commit)
	if err := s.check(); err != nil {
		return ReplicaState{}, false, err
	}
	s.log.start.hard, s.log.start.conf = s.hard, s.conf
	return s, true, nil
}

// loadIdentity reads the identity of a shard's replica. isRemoved is set if its tombstone has been written, but its rows remain.
func loadIdentity(source store.Source, shard uint32) (self identity, exists, isRemoved bool, err error) {
	row, exists, err := source.Get(rowKey(shard, keys.KindConfState))
	if err != nil || !exists {
		return self, false, false, err
	}
	if self, err = decodeIdentity(row); err != nil {
		return self, false, false, fmt.Errorf("configuration: %w", err)
	}
	next, err := loadTombstone(source, shard)
	if err != nil {
		return self, false, false, fmt.Errorf("tombstone: %w", err)
	}
	return self, true, self.id < next, nil
}

func loadRow[T any](source store.Source, shard uint32, kind byte, decode func([]byte) (T, error)) (T, error) {
	row, ok, err := source.Get(rowKey(shard, kind))
	if err == nil && !ok {
		err = errors.New("row is missing")
	}
	if err != nil {
		var none T
		return none, err
	}
	return decode(row)
}

// loadLog reads the terms and sizes of the log entries after truncated. The entries themselves stay on disk until raft
// requests them.
func loadLog(source store.Source, shard uint32, truncated position) (*raftLog, error) {
	l := &raftLog{source: source, shard: shard, truncated: truncated, last: truncated.index, terms: []position{truncated}}
	iter, err := source.NewIter(logKey(shard, truncated.index+1), logKeyEnd(shard))
	if err != nil {
		return nil, fmt.Errorf("log: %w", err)
	}
	for ok := iter.First(); ok; ok = iter.Next() {
		e, err := decodeLogPair(iter.Key(), iter.Value())
		switch {
		case err != nil:
		case e.GetIndex() != l.last+1:
			err = fmt.Errorf("row %d is missing, the next one is %d", l.last+1, e.GetIndex())
		case e.GetTerm() < l.termAt(l.last):
			err = fmt.Errorf("row %d has term %d, the one before it %d", e.GetIndex(), e.GetTerm(), l.termAt(l.last))
		}
		if err != nil {
			return nil, fmt.Errorf("log: %w", closeAfter(iter, err))
		}
		l.note(e.GetIndex(), e.GetTerm(), len(iter.Value()))
	}
	if err := closeAfter(iter, iter.Error()); err != nil {
		return nil, fmt.Errorf("log: %w", err)
	}
	return l, nil
}

// check verifies that the rows are consistent with each other.
func (s *ReplicaState) check() error {
	l := s.log
	switch {
	case s.ID == 0:
		return errors.New("replica id is 0")
	case len(s.conf.Voters) == 0 && s.applied.index > 0:
		return errors.New("configuration has no voters")
	case s.applied.index < l.truncated.index:
		return fmt.Errorf("log is truncated at %d, above the applied index %d", l.truncated.index, s.applied.index)
	case s.applied.index > l.last:
		return fmt.Errorf("applied index is %d, but the log ends at %d", s.applied.index, l.last)
	case s.applied.term != l.termAt(s.applied.index):
		return fmt.Errorf("applied index %d has term %d, in the log %d", s.applied.index, s.applied.term, l.termAt(s.applied.index))
	case s.hard.commit > l.last:
		return fmt.Errorf("hard state has commit index %d, but the log ends at %d", s.hard.commit, l.last)
	case s.hard.term < l.termAt(l.last):
		return fmt.Errorf("hard state has term %d, the last log row %d has %d", s.hard.term, l.last, l.termAt(l.last))
	}
	return nil
}
