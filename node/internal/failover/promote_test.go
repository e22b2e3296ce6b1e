package failover

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/split"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// storeWith returns a store with a map, and a replica for each meta row in a group of three.
func storeWith(t *testing.T, m *shard.Map, metas map[uint32]*storagev1.Meta) store.Engine {
	engine := store.OpenMemory()
	ok(t, hosted.SaveMap(engine, m))
	for id, meta := range metas {
		meta.Level, meta.LeaderTerm, meta.ClockMs, meta.Fencing = bound.BaseLevel, 1, 1000, 70
		row, err := meta.MarshalVT()
		ok(t, err)
		b := engine.NewBatch()
		b.Set(store.AppendKey(nil, id, keys.Meta()), row)
		_, err = engine.Commit(b, false)
		ok(t, err)
		ok(t, replica.Bootstrap(engine, []replica.Seed{{Shard: id, ID: 7, Voters: []uint64{5, 6, 7}}}))
	}
	return engine
}

func TestPromotionLeavesEveryShardOfTheMapAsASoleVoterInQuarantine(t *testing.T) {
	const accepted = 7
	other := &storagev1.Split{Parent: 1, Heir: 8, Other: 9, Pivot: 100, MapVersion: 2}
	child := &storagev1.Meta{Birth: split.Message(firstSplit), EventLog: 4, EventForkOffset: 40}
	for name, c := range map[string]struct {
		m     *shard.Map
		metas map[uint32]*storagev1.Meta
		// heir is the shard that must have the counters of shard 1, or 0 if that is lost.
		heir uint32
	}{
		"a split that is still copying": {mapAfter(), map[uint32]*storagev1.Meta{1: {Split: split.Message(firstSplit)}, 2: {}}, 1},
		"a sealed parent": {
			mapAfter(), map[uint32]*storagev1.Meta{1: {Split: split.Message(firstSplit), Seal: &storagev1.Seal{Index: 10, Term: 1}}, 2: {}}, 3,
		},
		"a parent behind the seal, beside one child": {mapAfter(firstSplit), map[uint32]*storagev1.Meta{1: {}, 2: {}, 4: child}, 3},
		"a parent two splits behind":                 {mapAfter(firstSplit, secondSplit), map[uint32]*storagev1.Meta{1: {}, 2: {}}, 3},
		"an uncommitted cancellation":                {mapAfter(firstSplit), map[uint32]*storagev1.Meta{1: {CancelledHeir: 3}, 2: {}}, 3},
		"an uncommitted seal of another split": {
			mapAfter(firstSplit), map[uint32]*storagev1.Meta{1: {Split: other, Seal: &storagev1.Seal{Index: 10, Term: 1}}, 2: {}}, 3,
		},
		"a lost heir and a lost shard": {mapAfter(firstSplit), map[uint32]*storagev1.Meta{4: child}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			if parent := c.metas[1]; parent != nil {
				parent.AcceptedTotal = accepted
			}
			engine := storeWith(t, c.m, c.metas)
			ok(t, detach(t.Context(), engine))
			ok(t, detach(t.Context(), engine))
			inventory, err := ReadInventory(engine, nil)
			ok(t, err)
			plan, err := Choose([]Report{{Node: Node{Store: "a"}, Inventory: inventory}})
			ok(t, err)
			ok(t, promote(t.Context(), engine, plan, plan.Shards[:1], 1)) // as if it had been interrupted
			ok(t, promote(t.Context(), engine, plan, plan.Shards, 1))
			for _, choice := range plan.Shards {
				state, exists, err := replica.Load(engine, choice.Shard)
				ok(t, err)
				if !exists || state.ID != replica.ReplayedID || len(state.Conf().Voters) != 1 || state.Gen() != 1 {
					t.Fatalf("shard %d cannot be registered: %+v", choice.Shard, state)
				}
				meta := rows.ReadMeta(store.NewReader(engine, choice.Shard))
				if meta.GetQuarantine().GetBackupMs() != 1000 || meta.Fencing <= 70 || meta.Split != nil || (meta.AcceptedTotal == accepted) != (choice.Shard == c.heir) {
					t.Errorf("shard %d: %v", choice.Shard, meta)
				}
				if c.heir == 0 && choice.Shard == 3 && meta.EventOffset < child.EventForkOffset {
					t.Errorf("readers would never reach the surviving child's events: %v", meta)
				}
			}
		})
	}
}
