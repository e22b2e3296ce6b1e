package admin

import (
	"errors"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/shard"
	"github.com/carillon-scheduler/carillon/internal/split"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/replica"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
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
	if err == nil && exists && fsm.InQuarantine(store.NewReader(r.engine, state.Shard)) {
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
	known, isRetired := r.slots.SplitOf(id)
	if rows := store.NewReader(r.engine, id); fsm.InQuarantine(rows) || !isRetired && fsm.ReadMeta(rows).GetSplit() == nil {
		return rows.Err()
	}
	if err := replica.MakeSole(r.engine, []replica.Sole{{State: state, Store: r.Found.Store, Gen: state.Gen()}}); err != nil {
		return err
	}
	var sealed *storagev1.Split
	err = replica.ApplyAndAmend(r.engine, id, func(rows fsm.State) {
		if isRetired && fsm.SealOf(rows) == nil {
			sealAt(rows, known, state.LogEnd())
		}
		sealed = fsm.SealOf(rows)
	})
	switch {
	case err != nil:
		return err
	case sealed == nil && isRetired:
		return errors.New("its rows contradict the slot map")
	case sealed == nil:
		return nil
	}
	if err := r.addSplit(split.FromMessage(sealed)); err != nil {
		return err
	}
	return replica.DeriveChildren(r.engine, id)
}

// sealAt seals a parent whose log ends at index, before the seal that only the lost disks had. A replica that was dropped before the
// split may also lack the commands that made the split possible.
func sealAt(rows fsm.State, s shard.Split, index uint64) {
	machine := fsm.Open(s.Parent, rows)
	apply := func(cmd *storagev1.Command) {
		machine.Apply(rows, index, &storagev1.Entry{Term: max(machine.Meta().LeaderTerm, 1), Commands: []*storagev1.Command{cmd}})
	}
	if machine.Meta().LeaderTerm == 0 {
		apply(&storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1}})
	}
	apply(&storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: fsm.SplitLevel}})
	if running := machine.Meta().Split; running != nil && running.Heir < s.Heir {
		apply(&storagev1.Command{CancelSplit: &storagev1.CancelSplit{Split: running}})
	}
	apply(&storagev1.Command{BeginSplit: &storagev1.BeginSplit{Split: split.Message(s)}})
	apply(&storagev1.Command{SealSplit: &storagev1.SealSplit{Split: split.Message(s)}})
}

// emptyRows returns a function that writes the rows of a lost shard. Only the child of a split has one: a meta row that keeps its
// place among the event logs. Its log continues after every fork, because readers start a branch only once they have passed that.
func (r *Rescue) emptyRows(id uint32) (func(store.Batch), error) {
	birth, isChild := r.slots.BirthOf(id)
	if !isChild {
		return func(store.Batch) {}, nil
	}
	meta := &storagev1.Meta{Level: fsm.SplitLevel, Birth: split.Message(birth), EventLog: r.slots.LogOf(id)}
	for _, state := range r.replicas {
		rows := store.NewReader(r.engine, state.Shard)
		if other := fsm.ReadMeta(rows); other.EventForkOffset > meta.EventOffset {
			meta.EventOffset, meta.EventTrimmed, meta.EventTrimmedMs = other.EventForkOffset, other.EventForkOffset, other.ClockMs
		}
		if err := rows.Err(); err != nil {
			return nil, err
		}
	}
	row, err := meta.MarshalVT()
	return func(b store.Batch) { b.Set(store.AppendKey(nil, id, fsm.MetaKey()), row) }, err
}
