package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// ReplayedID is the replica id of a shard that LoadSnapshot or a Replayer has written.
	ReplayedID = 1
	// replayBatchBytes bounds the entries whose rows a Replayer has not committed, as maxApplyWrites bounds the rows.
	replayBatchBytes = 4 << 20
	replayCacheBytes = 16 << 20
)

// ErrBadEntry means that a log entry cannot be decoded or does not follow the previous one.
var ErrBadEntry = errors.New("the log entry is invalid")

// Replayer applies committed entries to one shard of a store that is not running. It commits them in batches together with their
// index, so an interrupted replay continues from Index. It belongs to one goroutine, and different shards may be replayed concurrently.
// After an error it must be discarded.
type Replayer struct {
	engine  store.Engine
	shard   uint32
	state   recorder
	machine *fsm.Machine
	applied appliedState
	// savePosition writes the raft state that belongs to the applied rows.
	savePosition func(set func(key, value []byte), shard uint32, applied appliedState)
	// writes and bytes measure what has not been committed.
	writes, bytes int
}

// LoadSnapshot atomically and durably replaces a shard with the replicated rows that scan passes to add in key order. They are the
// result of the entry at index and term, with the given hash chain. The shard becomes a raft group with this replica as its only voter.
func LoadSnapshot(engine store.Engine, shard uint32, index, term, chain uint64, scan func(add func(key, value []byte) error) error) (err error) {
	rows, err := engine.NewImport(store.Span(shard))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, rows.Abort()) }()
	saveSoleVoter(func(key, value []byte) { err = cmp.Or(err, rows.Set(key, value)) }, shard, appliedState{position{index, term}, chain})
	if err != nil {
		return err
	}
	var stored []byte
	err = scan(func(key, value []byte) error {
		stored = store.AppendKey(stored[:0], shard, key)
		return rows.Set(stored, value)
	})
	if err != nil {
		return err
	}
	return engine.Install(rows)
}

// saveSoleVoter writes, in key order, the raft state of a group's only member, whose empty log begins after the applied entry. The
// group thereby continues the old one's indexes and terms, which its event records and meta row refer to.
func saveSoleVoter(set func(key, value []byte), shard uint32, applied appliedState) {
	self := identity{id: ReplayedID, conf: &raftpb.ConfState{Voters: []uint64{ReplayedID}}, gen: 1}
	set(rowKey(shard, keys.KindHardState), encodeHardState(hardState{term: applied.term}))
	set(rowKey(shard, keys.KindConfState), encodeIdentity(self))
	saveApplied(set, shard, applied)
	set(rowKey(shard, keys.KindTruncated), encodePosition(applied.position))
}

func saveApplied(set func(key, value []byte), shard uint32, applied appliedState) {
	set(rowKey(shard, keys.KindApplied), encodeApplied(applied))
}

// OpenReplayer continues a shard that LoadSnapshot or Replayer.Divide has created. ok is false if the store does not have it.
func OpenReplayer(engine store.Engine, shard uint32) (r *Replayer, ok bool, err error) {
	state, ok, err := Load(engine, shard)
	if err != nil || !ok {
		return nil, false, err
	}
	r, err = newReplayer(engine, state, saveSoleVoter)
	return r, err == nil, err
}

func newReplayer(engine store.Engine, state ReplicaState, savePosition func(func(key, value []byte), uint32, appliedState)) (*Replayer, error) {
	rows := store.NewShard(engine, state.Shard, store.NewCache(replayCacheBytes, keys.KindJob, keys.KindReady, keys.KindLeased))
	r := &Replayer{engine: engine, shard: state.Shard, state: recorder{rows: rows}, applied: state.applied, savePosition: savePosition}
	return r, guard(rows, func() { r.machine = fsm.Open(r.shard, rows) })
}

// Index returns the index of the last applied entry.
func (r *Replayer) Index() uint64 { return r.applied.index }

// Chain returns the hash chain after the last applied entry.
func (r *Replayer) Chain() uint64 { return r.applied.chain }

// Apply applies the next entry, unless it is stamped after untilMS. kind is its raftpb.EntryType. Configuration changes only extend the
// hash chain. The Replayer keeps data.
func (r *Replayer) Apply(index, term uint64, kind byte, data []byte, untilMS int64) (applied bool, err error) {
	if index != r.applied.index+1 {
		return false, fmt.Errorf("%w: entry %d follows entry %d", ErrBadEntry, index, r.applied.index)
	}
	// Committing before an entry lets the caller reject the previous one by its hash chain.
	if r.writes >= maxApplyWrites || r.bytes >= replayBatchBytes {
		if err := r.commit(false); err != nil {
			return false, err
		}
	}
	e := newEntry(raftpb.EntryType(kind), term, index, data)
	r.state.begin(r.applied.chain, e)
	if !isConfChange(e) && len(data) > 0 {
		entry, err := decodeEntry(nil, e)
		if err != nil {
			return false, fmt.Errorf("%w: entry %d: %w", ErrBadEntry, index, err)
		}
		if entry.StampMs > untilMS {
			return false, nil
		}
		if err := guard(r.state.rows, func() { r.machine.Apply(&r.state, index, entry) }); err != nil {
			return false, fmt.Errorf("entry %d: %w", index, err)
		}
	}
	r.applied = appliedState{position{index, term}, r.state.sum()}
	r.writes, r.bytes = r.writes+r.state.writes, r.bytes+len(data)
	return true, nil
}

// StampOf returns the time stamp of a log entry, which is given as to Replayer.Apply. ok is false if it has none or is invalid.
func StampOf(kind byte, data []byte) (stampMS int64, ok bool) {
	e := newEntry(raftpb.EntryType(kind), 0, 0, data)
	if isConfChange(e) || len(data) == 0 {
		return 0, false
	}
	entry, err := decodeEntry(nil, e)
	return entry.GetStampMs(), err == nil
}

// Commit makes the applied entries durable.
func (r *Replayer) Commit() error { return r.commit(true) }

func (r *Replayer) commit(sync bool) error {
	b := r.engine.NewBatch()
	if err := r.state.rows.Flush(b); err != nil {
		return err
	}
	r.savePosition(b.Set, r.shard, r.applied)
	wait, err := r.engine.Commit(b, sync)
	if err != nil {
		return err
	}
	r.state.rows.Committed()
	if r.writes, r.bytes = 0, 0; sync {
		return wait()
	}
	return nil
}

// Amend lets amend change the rows outside the log, and commits. No entry may be applied afterwards.
func (r *Replayer) Amend(amend func(rows.State) error) error {
	var refused error
	if err := guard(r.state.rows, func() { refused = amend(r.state.rows) }); err != nil || refused != nil {
		return cmp.Or(err, refused)
	}
	return r.Commit()
}

// Divide replaces a shard whose last applied entry is its seal with its two children, as a running store would derive them. It
// discards what the store has of the children.
func (r *Replayer) Divide(ctx context.Context) error {
	meta := r.machine.Meta()
	if meta.Seal == nil {
		return fmt.Errorf("%w: entry %d does not seal the shard", ErrBadEntry, r.applied.index)
	}
	if err := cmp.Or(r.Commit(), DiscardReplayed(r.engine, childrenOf(meta.Split)...)); err != nil {
		return err
	}
	if err := deriveChildren(ctx, r.engine, r.shard); err != nil {
		return err
	}
	return DiscardReplayed(r.engine, r.shard)
}

// DiscardReplayed deletes shards from a store that has never run, and so needs no record of their replicas. It does not sync.
func DiscardReplayed(engine store.Engine, shards ...uint32) error {
	b := engine.NewBatch()
	for _, shard := range shards {
		b.DeleteRange(store.Span(shard))
		b.Delete(copyKey(shard))
	}
	_, err := engine.Commit(b, false)
	return err
}
