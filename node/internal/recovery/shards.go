// Package recovery has the steps that a restore, a rescue and a failover share. They turn replicas that may have lost the end of their
// log into the shards of a new history, and build the control plane that such shards register with. It also has the list of
// the kinds of control records, from which backups read, and the records in which a running cluster remembers its protections.
//
// The store must not be running during a step. Every step may be repeated after a crash, and different shards may be handled concurrently.
package recovery

import (
	"errors"
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/split"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// Amend applies the rest of the log of a group's only voter, lets amend change the rows, and returns the resulting meta row.
func Amend(engine store.Engine, id uint32, amend func(rows.State) error) (meta *storagev1.Meta, err error) {
	var refused error
	err = replica.ApplyAndAmend(engine, id, func(stored rows.State) {
		refused = amend(stored)
		meta = rows.ReadMeta(stored)
	})
	if err == nil && refused != nil {
		err = fmt.Errorf("shard %d: %w", id, refused)
	}
	return meta, err
}

// EditMeta changes a shard's meta row.
func EditMeta(stored rows.State, edit func(*storagev1.Meta)) error {
	meta := rows.ReadMeta(stored)
	edit(meta)
	row, err := meta.MarshalVT()
	if err == nil {
		stored.Set(keys.Meta(), row)
	}
	return err
}

// AdoptHistory gives a shard the history that the consumers' checkpoints name. Its fencing numbers continue from now, because the lost
// replicas, or another restore of the same data, may have issued some in the meantime.
func AdoptHistory(engine store.Engine, id uint32, history uint64) (*storagev1.Meta, error) {
	return Amend(engine, id, func(rows rows.State) error {
		fsm.BeginHistory(rows, max(history, uint64(time.Now().UnixMicro())))
		return EditMeta(rows, func(meta *storagev1.Meta) { meta.History = history })
	})
}

// Divide derives the children of a group's only voter if its log seals it, or if m says that it has been split. It returns the split,
// or nil if there is none. The parent stays.
func Divide(engine store.Engine, m *shard.Map, id uint32) (sealed *storagev1.Split, err error) {
	state, _, err := replica.Load(engine, id)
	if err != nil {
		return nil, err
	}
	known, isRetired := m.SplitOf(id)
	_, err = Amend(engine, id, func(stored rows.State) error {
		if isRetired && rows.SealOf(stored) == nil {
			sealAt(stored, known, state.LogEnd())
		}
		if sealed = rows.SealOf(stored); sealed == nil && isRetired {
			return errors.New("its rows contradict the slot map")
		}
		return nil
	})
	if err != nil || sealed == nil {
		return nil, err
	}
	return sealed, replica.DeriveChildren(engine, id)
}

// sealAt seals a parent whose log ends at index, before the seal that only the lost disks had. A replica that was dropped before the
// split may also lack the commands that made the split possible.
func sealAt(rows rows.State, s shard.Split, index uint64) {
	machine := fsm.Open(s.Parent, rows)
	apply := func(cmd *storagev1.Command) {
		machine.Apply(rows, index, &storagev1.Entry{Term: max(machine.Meta().LeaderTerm, 1), Commands: []*storagev1.Command{cmd}})
	}
	if machine.Meta().LeaderTerm == 0 {
		apply(&storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1}})
	}
	apply(&storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: bound.BaseLevel}})
	if running := machine.Meta().Split; running != nil && running.Heir < s.Heir {
		apply(&storagev1.Command{CancelSplit: &storagev1.CancelSplit{Split: running}})
	}
	apply(&storagev1.Command{BeginSplit: &storagev1.BeginSplit{Split: split.Message(s)}})
	apply(&storagev1.Command{SealSplit: &storagev1.SealSplit{Split: split.Message(s)}})
}

// Fork is where a child's event log branches from its parent's, together with that child's clock.
type Fork struct {
	Offset  uint64 `json:"offset,omitempty"`
	ClockMS int64  `json:"clock_ms,omitempty"`
}

// ForkOf returns the fork of a shard's event log, whose offset is 0 unless a split began that log.
func ForkOf(meta *storagev1.Meta) Fork { return Fork{meta.EventForkOffset, meta.ClockMs} }

// Later returns the fork with the higher offset.
func (f Fork) Later(other Fork) Fork {
	if other.Offset > f.Offset {
		return other
	}
	return f
}

// Recreate replaces a lost shard of m with an empty one, whose only voter has the given replica id. The child of a split keeps its
// place among the event logs. Its log continues after last, the latest fork of the surviving shards, because readers start a branch
// only once they have passed its fork.
func Recreate(engine store.Engine, m *shard.Map, id uint32, replicaID uint64, last Fork) error {
	birth, isChild := m.BirthOf(id)
	if !isChild {
		return replica.BeginAnew(engine, id, replicaID, func(store.Batch) {})
	}
	row, err := (&storagev1.Meta{
		Birth: split.Message(birth), EventLog: m.LogOf(id),
		EventOffset: last.Offset, EventTrimmed: last.Offset, EventTrimmedMs: last.ClockMS,
	}).MarshalVT()
	if err != nil {
		return err
	}
	return replica.BeginAnew(engine, id, replicaID, func(b store.Batch) { b.Set(store.AppendKey(nil, id, keys.Meta()), row) })
}
