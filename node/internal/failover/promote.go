package failover

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/split"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// detach makes every replica that has rows the only voter of its shard. Their logs are applied before the choice, so that it can take
// the seals in them into account.
func detach(ctx context.Context, engine store.Engine) error {
	tails, err := replica.ReadLogTails(engine)
	for i := 0; err == nil && i < len(tails); i++ {
		err = cmp.Or(ctx.Err(), replica.Detach(engine, tails[i].Shard))
	}
	if err != nil {
		return err
	}
	return replica.KeepOnly(engine, func(id uint32) bool {
		return slices.ContainsFunc(tails, func(t replica.LogTail) bool { return t.Shard == id })
	})
}

// promote creates the chosen shards from their sources and puts them into quarantine. It keeps the store's other replicas, in case
// another participant is lost before the end. controlMS is the recovery point if the plan has none.
func promote(ctx context.Context, engine store.Engine, plan *Plan, choices []Choice, controlMS int64) error {
	m, err := shard.DecodeMap(plan.Map)
	for i := 0; err == nil && i < len(choices); i++ {
		c := choices[i]
		if c.Store == "" {
			c.PointMS, err = cmp.Or(plan.pointMS(), controlMS), recovery.Recreate(engine, m, c.Shard, replica.ReplayedID, plan.Fork)
		} else {
			err = divide(engine, m, c.Source)
		}
		if err = cmp.Or(err, ctx.Err()); err == nil {
			err = quarantine(engine, m, c)
		}
	}
	return err
}

// divide replaces a shard that has been split by its descendants. A parent is deleted only after its children exist, so a repeated call
// continues with what is left.
func divide(engine store.Engine, m *shard.Map, id uint32) error {
	s, isRetired := m.SplitOf(id)
	if !isRetired {
		return nil
	}
	_, exists, err := replica.Load(engine, id)
	if err == nil && exists {
		err = replaceByChildren(engine, m, id)
	}
	if err == nil {
		err = divide(engine, m, s.Heir)
	}
	if err == nil {
		err = divide(engine, m, s.Other)
	}
	return err
}

func replaceByChildren(engine store.Engine, m *shard.Map, parent uint32) error {
	if err := replica.DiscardReplayed(engine, offspring(m, parent)...); err != nil {
		return err
	}
	if _, err := recovery.Amend(engine, parent, func(rows rows.State) error { return forgetOtherSplits(rows, m, parent) }); err != nil {
		return err
	}
	if _, err := recovery.Divide(engine, m, parent); err != nil {
		return err
	}
	return replica.DiscardReplayed(engine, parent)
}

// offspring returns the current and retired shards that descend from a shard.
func offspring(m *shard.Map, id uint32) []uint32 {
	s, isRetired := m.SplitOf(id)
	if !isRetired {
		return nil
	}
	return slices.Concat([]uint32{s.Heir, s.Other}, offspring(m, s.Heir), offspring(m, s.Other))
}

// forgetOtherSplits undoes what a shard's log has said about splits, unless it ends in the seal that m has. The end of the log may not
// have been committed, so it can contradict the map.
func forgetOtherSplits(rows rows.State, m *shard.Map, id uint32) error {
	return recovery.EditMeta(rows, func(meta *storagev1.Meta) {
		if known, _ := m.SplitOf(id); meta.Seal == nil || split.FromMessage(meta.Split) != known {
			meta.Split, meta.Seal, meta.CancelledHeir = nil, nil, 0
		}
	})
}

// quarantine amends a shard as a restore does. Its history stays until the shard registers, so that an attempt which replaces this one
// can still match the consumers' checkpoints with it.
func quarantine(engine store.Engine, m *shard.Map, c Choice) error {
	_, err := recovery.Amend(engine, c.Shard, func(state rows.State) error {
		history := rows.ReadMeta(state).History
		if err := forgetOtherSplits(state, m, c.Shard); err != nil {
			return err
		}
		if err := fsm.BeginQuarantine(state, c.PointMS, uint64(time.Now().UnixMicro())); err != nil {
			return err
		}
		return recovery.EditMeta(state, func(meta *storagev1.Meta) { meta.History = history })
	})
	return err
}
