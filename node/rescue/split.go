package rescue

import (
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/split"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// The surviving disk may learn of a seal from three places, which need not agree: the parent's log, the store's map and the control
// plane. A rescue completes every split that any of them knows to be sealed, because clients and other shards may have seen its map.
// Any other split is cancelled when the shard begins its new history.

// addSplit adds a sealed split to the rescue's map, unless that has it already.
func (r *Rescue) addSplit(s shard.Split) error {
	if slices.Contains(r.slots.Splits(), s) {
		return nil
	}
	next, err := r.slots.Apply(s)
	if err == nil {
		r.slots = next
	}
	return err
}

// loadHolder loads a shard's replica or, if the shard has not started on this disk, that of the ancestor from which finishSplits will
// derive it. It must foresee every shard that finishSplits cannot derive, so that the operator decides before anything changes.
func (r *Rescue) loadHolder(id uint32) (state replica.ReplicaState, exists bool, err error) {
	state, exists, err = replica.Load(r.engine, id)
	s, isChild := r.slots.BirthOf(id)
	if err != nil || exists || !isChild {
		return state, exists, err
	}
	if err := replica.CanDerive(r.engine, split.Message(s)); err != nil {
		return state, false, err
	}
	state, exists, err = r.loadHolder(s.Parent)
	if err == nil && exists && quarantine.Active(store.NewReader(r.engine, state.Shard)) {
		err = fmt.Errorf("the local replica of its ancestor, shard %d, is still in quarantine and cannot be split", state.Shard)
	}
	return state, exists, err
}

// finishSplits replaces the parents on this disk by their children, and inspects the result. It is safe to repeat.
func (r *Rescue) finishSplits(acceptLost bool) error {
	var ids []uint32
	for _, s := range r.slots.Splits() {
		ids = append(ids, s.Parent)
	}
	for _, id := range append(ids, r.slots.Shards()...) {
		if err := r.deriveChildren(id); err != nil {
			return fmt.Errorf("finish the split of shard %d: %w", id, err)
		}
	}
	if err := hosted.SaveMap(r.engine, r.slots); err != nil {
		return err
	}
	b := r.engine.NewBatch()
	for _, s := range r.slots.Splits() {
		b.DeleteRange(store.Span(s.Parent))
	}
	if _, err := r.engine.Commit(b, false); err != nil { // the later steps sync it
		return fmt.Errorf("delete the shards that have been split: %w", err)
	}
	r.Found.Begun = true
	if err := r.inspect(); err != nil {
		return err
	}
	return r.Possible(acceptLost) // it has passed before, but a disk that fails meanwhile must not cost a shard without consent
}

// deriveChildren applies the whole log of a shard that has a split, and creates its children if that is sealed.
func (r *Rescue) deriveChildren(id uint32) error {
	state, exists, err := replica.Load(r.engine, id)
	if err != nil || !exists || state.CanBeSole() != nil {
		return nil // the inspection has reported what is lost with it
	}
	reader := store.NewReader(r.engine, id)
	if quarantine.Active(reader) || !r.slots.IsRetired(id) && rows.ReadMeta(reader).GetSplit() == nil {
		return reader.Err()
	}
	if err := replica.MakeSole(r.engine, []replica.Sole{{State: state, Store: r.Found.Store, Gen: state.Gen()}}); err != nil {
		return err
	}
	sealed, err := recovery.Divide(r.engine, r.slots, id)
	if err != nil || sealed == nil {
		return err
	}
	return r.addSplit(split.FromMessage(sealed))
}
