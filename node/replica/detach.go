package replica

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/store"
)

// LogTail identifies the last entry of a replica, whether or not it is committed.
type LogTail struct {
	Shard       uint32
	Index, Term uint64
}

// ReadLogTails returns the last entry of each replica in source that has rows, ordered by shard. It changes nothing, so source may be
// a snapshot of a running store.
func ReadLogTails(source store.Source) (tails []LogTail, err error) {
	for next := uint32(1); next <= store.MaxShard; next++ {
		shard, ok, err := nextShard(source, next)
		if err != nil || !ok {
			return tails, err
		}
		next = shard
		tail, err := readLogTail(source, shard)
		if err != nil {
			return nil, fmt.Errorf("read the log of shard %d: %w", shard, err)
		}
		if tail.index > 0 {
			tails = append(tails, LogTail{shard, tail.index, tail.term})
		}
	}
	return tails, nil
}

// readLogTail returns the zero position for a shard without a replica, and for a replica that is empty or being removed.
func readLogTail(source store.Source, shard uint32) (position, error) {
	if _, exists, isRemoved, err := loadIdentity(source, shard); err != nil || !exists || isRemoved {
		return position{}, err
	}
	applied, err := loadRow(source, shard, keys.KindApplied, decodeApplied)
	if err != nil || applied.index == 0 {
		return position{}, err
	}
	iter, err := source.NewIter(logKey(shard, applied.index+1), logKeyEnd(shard))
	if err != nil {
		return position{}, err
	}
	tail := applied.position
	for ok := iter.First(); ok; ok = iter.Next() {
		e, err := decodeLogPair(iter.Key(), iter.Value())
		if err != nil {
			return position{}, closeAfter(iter, err)
		}
		tail = position{e.GetIndex(), e.GetTerm()}
	}
	return tail, closeAfter(iter, iter.Error())
}

// Detach takes a voter or a learner out of its group. It applies the whole log, and leaves what a restore would: a group whose only
// voter has ReplayedID, at the same index and term. It may be repeated, and returns when the result is durable.
//
// The store must not be running. Replica ids start again, so the store must never again exchange a message with the old group.
func Detach(engine store.Engine, shard uint32) error {
	state, exists, err := Load(engine, shard)
	if err != nil || !exists {
		return err
	}
	r, err := state.applyRest(engine)
	if err == nil {
		err = r.commit(false)
	}
	if err != nil {
		return fmt.Errorf("apply the log of shard %d: %w", shard, err)
	}
	b := engine.NewBatch()
	b.DeleteRange(logKey(shard, 0), logKeyEnd(shard))
	b.Delete(tombstoneKey(shard))
	saveSoleVoter(b.Set, shard, r.applied)
	wait, err := engine.Commit(b, true)
	if err != nil {
		return err
	}
	return wait()
}

// KeepOnly deletes everything that a store has of shards for which keep returns false, including the record of their removed
// replicas. Like Detach, it is for a store that leaves its groups. It does not sync.
func KeepOnly(engine store.Engine, keep func(shard uint32) bool) error {
	b := engine.NewBatch()
	b.DeleteRange(tombstoneKey(0), store.AppendKey(nil, 0, []byte{kindTombstone + 1}))
	err := eachShard(engine, func(shard uint32) error {
		if !keep(shard) {
			b.DeleteRange(store.Span(shard))
			b.Delete(copyKey(shard))
		}
		return nil
	})
	if err != nil {
		return err
	}
	_, err = engine.Commit(b, false)
	return err
}
