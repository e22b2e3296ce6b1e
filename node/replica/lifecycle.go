package replica

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/store"
)

// kindTombstone is the kind of a store-level row, under shard 0. It records the id below which this store's replicas
// of a shard have been removed permanently.
const kindTombstone = 'X'

var (
	// ErrReplicaStands means that this store already has a replica of the shard, or is still removing one.
	ErrReplicaStands = errors.New("a replica of the shard already exists on this store")
	// ErrReplicaGone means that a replica with this id or a higher one has been removed from this store. Ids are not
	// reused.
	ErrReplicaGone = errors.New("the replica has been removed from this store")
	// ErrSplitPending means that the shard's rows are being copied from its parent on this store.
	ErrSplitPending = errors.New("the shard is being split from its parent on this store")
)

func tombstoneKey(shard uint32) []byte {
	return store.AppendKey(nil, 0, binary.BigEndian.AppendUint32([]byte{kindTombstone}, shard))
}

func encodeTombstone(next uint64) []byte { return binary.AppendUvarint([]byte{codecVersion}, next) }

// loadTombstone returns the lowest id that a replica of the shard may have on this store, or 0 if any id is allowed.
func loadTombstone(source store.Source, shard uint32) (next uint64, err error) {
	row, ok, err := source.Get(tombstoneKey(shard))
	if err != nil || !ok {
		return 0, err
	}
	r := openRow(row)
	next = r.uvarint()
	return next, r.finish()
}

// CreateLearner writes an empty replica that knows nothing about its group, and returns when it is durable. The
// group's leader then initializes it with a snapshot.
//
// Call it only for a replica listed in a control plane record of generation gen, never in response to a message. The
// replica may be removed once a configuration without it has been published at that generation (Status.Gen) or later.
// CreateLearner returns ErrReplicaStands, ErrReplicaGone or ErrSplitPending if the replica must not be created.
//
// Do not call it for the child of a split while a Host runs the parent on this store, because the parent may begin its copy at
// the same moment. Once the parent is removed or detached, a child that the store never started may be created under its inherited id.
func CreateLearner(engine store.Engine, shard uint32, id, gen uint64) error {
	if err := createLearner(engine, shard, id, gen, Faults{}); err != nil {
		return fmt.Errorf("create replica %d of shard %d: %w", id, shard, err)
	}
	return nil
}

func createLearner(engine store.Engine, shard uint32, id, gen uint64, faults Faults) error {
	next, err := loadTombstone(engine, shard)
	switch {
	case err != nil:
		return err
	case id == 0:
		return errors.New("replica id is 0")
	case id < next && !faults.ReusedReplicaID:
		return ErrReplicaGone
	}
	// Look for a copy first, because a turn may replace it by a replica between the two reads.
	lc, err := findCopy(engine, shard)
	if err != nil {
		return err
	}
	_, exists, err := engine.Get(rowKey(shard, keys.KindConfState))
	switch {
	case err != nil:
		return err
	case exists:
		return ErrReplicaStands
	case lc != nil:
		return ErrSplitPending
	}
	b := engine.NewBatch()
	if faults.ReusedReplicaID {
		b.Delete(tombstoneKey(shard))
	}
	writeNewReplica(b, shard, identity{id: id, conf: &raftpb.ConfState{}, gen: gen}, position{}, 0)
	wait, err := engine.Commit(b, true)
	if err != nil {
		return err
	}
	return wait()
}

// LoadAll loads every replica on the store, sorted by shard.
func LoadAll(source store.Source) (states []ReplicaState, err error) {
	err = eachShard(source, func(shard uint32) error {
		s, exists, err := Load(source, shard)
		if exists {
			states = append(states, s)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return states, nil
}

// eachShard calls visit for each shard that has rows, in ascending order, until it returns an error.
func eachShard(source store.Source, visit func(shard uint32) error) error {
	for next := uint32(1); next <= store.MaxShard; next++ {
		shard, ok, err := nextShard(source, next)
		if err != nil {
			return fmt.Errorf("list the shards of the store: %w", err)
		}
		if !ok {
			break
		}
		if err := visit(shard); err != nil {
			return err
		}
		next = shard
	}
	return nil
}

// nextShard returns the lowest shard at or above from that has rows.
func nextShard(source store.Source, from uint32) (shard uint32, ok bool, err error) {
	start, _ := store.Span(from)
	iter, err := source.NewIter(start, nil)
	if err != nil {
		return 0, false, err
	}
	if iter.First() {
		shard, _, ok = store.SplitKey(iter.Key())
	}
	return shard, ok, closeAfter(iter, iter.Error())
}

// OpenStore opens a node's store for writing, and finishes the removals that a crash has interrupted.
func OpenStore(dir string, options store.Options) (*store.Pebble, error) {
	engine, err := store.OpenPebble(dir, options)
	if err != nil {
		return nil, err
	}
	if err := FinishRemovals(engine); err != nil {
		return nil, errors.Join(err, engine.Close())
	}
	return engine, nil
}

// FinishRemovals deletes the rows of the replicas whose tombstones were written just before a crash. It must precede any other write to
// the store. It does not sync, because later writes become durable after it.
func FinishRemovals(engine store.Engine) error {
	return eachShard(engine, func(shard uint32) error {
		_, _, isRemoved, err := loadIdentity(engine, shard)
		if err == nil && isRemoved {
			b := engine.NewBatch()
			b.DeleteRange(store.Span(shard))
			_, err = engine.Commit(b, false)
		}
		if err != nil {
			return fmt.Errorf("load replica of shard %d: %w", shard, err)
		}
		return nil
	})
}

// removal tracks a replica that is being removed. Its tombstone is written and synced, and then its rows are deleted.
type removal struct {
	shard uint32
	next  uint64
	// written and durable track the progress of the tombstone.
	written, durable bool
	done             []func(error)
	// applying is the Apply that the replica had when it was removed, if any.
	applying *Apply
}

// Add starts a replica that was created at run time and read by Load.
func (c *Core) Add(s ReplicaState) error {
	if c.replicas.byID[s.Shard] != nil || c.remover.removalOf(s.Shard) != nil {
		return fmt.Errorf("add replica of shard %d: %w", s.Shard, ErrReplicaStands)
	}
	if c.replicas.stopping {
		return fmt.Errorf("add replica of shard %d: %w", s.Shard, ErrStopped)
	}
	r, err := openReplica(&c.cfg, c.engine, &c.snapshots.sending, s)
	if err != nil {
		return fmt.Errorf("add replica of shard %d: %w", s.Shard, err)
	}
	c.replicas.add(r)
	return nil
}

// Remove destroys the shard's replica: it syncs a tombstone and then deletes the rows. Pending commands and reads
// fail. done is called when the rows are deleted. The copy for a split is deleted too, but children that have started remain.
func (c *Core) Remove(shard uint32, done func(error)) {
	if gone := c.remover.removalOf(shard); gone != nil {
		gone.done = append(gone.done, done)
		return
	}
	r := c.replicas.byID[shard]
	if r == nil {
		c.out.deliverDone(done, ErrNoReplica)
		return
	}
	c.remover.begin(r, done)
	c.replicas.remove(r)
	c.elections.cancelCandidacy(r)
	c.leaders.stopServing(r, ErrNoReplica)
	c.snapshots.dropTransfers(r)
}

// remover destroys the stored state of removed replicas.
type remover struct {
	engine    store.Engine
	out       *outbox
	snapshots *snapshotter
	removals  []*removal
}

func (rm *remover) begin(r *replica, done func(error)) {
	rm.removals = append(rm.removals, &removal{shard: r.shard, next: r.id + 1, done: []func(error){done}, applying: r.applying})
	r.rows.Release()
}

func (rm *remover) removalOf(shard uint32) *removal {
	for _, gone := range rm.removals {
		if gone.shard == shard {
			return gone
		}
	}
	return nil
}

// advance writes the tombstones of removed replicas, and later deletes their rows.
func (rm *remover) advance(w *write) error {
	rm.removals = slices.DeleteFunc(rm.removals, func(gone *removal) bool {
		if !rm.canDelete(gone) {
			return false
		}
		w.batch.DeleteRange(store.Span(gone.shard))
		rm.out.deliverAll(gone.done, nil)
		return true
	})
	for _, gone := range rm.removals {
		if gone.written {
			continue
		}
		gone.written = true
		next, err := loadTombstone(rm.engine, gone.shard)
		if err != nil {
			return fmt.Errorf("read tombstone of shard %d: %w", gone.shard, err)
		}
		w.batch.Set(tombstoneKey(gone.shard), encodeTombstone(max(next, gone.next)))
		if err := discardStoredCopy(rm.engine, w.batch, gone.shard); err != nil {
			return fmt.Errorf("discard the copy of shard %d: %w", gone.shard, err)
		}
		w.tombstones = append(w.tombstones, gone)
	}
	return nil
}

// hasWork reports whether a turn could advance a removal.
func (rm *remover) hasWork() bool {
	return slices.ContainsFunc(rm.removals, func(gone *removal) bool {
		return !gone.written || rm.canDelete(gone)
	})
}

// canDelete reports whether the tombstone is durable, and neither a snapshot nor an Apply can still write the replica's rows.
func (rm *remover) canDelete(gone *removal) bool {
	return gone.durable && !rm.snapshots.installs[gone.shard] && (gone.applying == nil || gone.applying.isDone)
}
