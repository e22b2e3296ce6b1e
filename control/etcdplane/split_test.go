package etcdplane

import (
	"context"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

var splitOfTwo = shard.Split{Parent: 2, Heir: 5, Other: 6, Pivot: 1536, Version: 2}

// enterPhase stores splitOfTwo in a phase, and returns the resulting map.
func enterPhase(t *testing.T, p control.Plane, phase backend.SplitPhase) *control.Map {
	t.Helper()
	splits := p
	before, _, err := splits.GetSplit(t.Context())
	must(t, err)
	r := control.SplitRecord{Split: splitOfTwo, Phase: phase, Gen: 1, Message: "text", Revision: before.Revision}
	must(t, splits.PutSplit(t.Context(), r))
	wantError(t, splits.PutSplit(t.Context(), r), control.ErrRecordChanged)
	after, m, err := splits.GetSplit(t.Context())
	must(t, err)
	r.Revision = after.Revision
	equal(t, after, r)
	return m
}

func TestASplitAndAChangeOfPlacementExcludeEachOther(t *testing.T) {
	both(t, func(t *testing.T, c cluster) {
		p := bootstrapped(t, c, "a")
		term := controller(t, p)
		moved := control.Shard{ID: 2, Gen: 2, NextRID: 3, Replicas: []control.Replica{{RID: 2, Store: "b"}}}
		for _, phase := range []backend.SplitPhase{backend.SplitCopying, backend.SplitCancelling} {
			enterPhase(t, p, phase)
			wantError(t, p.ChangeShard(t.Context(), term, moved, control.Basis{Wanted: 1}), control.ErrMoved)
		}
		enterPhase(t, p, backend.SplitCancelled)
		must(t, p.ChangeShard(t.Context(), term, moved, control.Basis{Wanted: 1}))

		r, _, err := p.GetSplit(t.Context())
		must(t, err)
		r.Phase = backend.SplitCopying
		wantGen(t, p.PutSplit(t.Context(), r), &control.GenError{Shard: 2, Expected: 1, Current: 2})
	})
}

func TestPublishingReplacesTheParentOnce(t *testing.T) {
	both(t, func(t *testing.T, c cluster) {
		p := bootstrapped(t, c, "a", "b", "c")
		parent, changed := shardOf(t, p, 2), make(chan bool, 16)
		running(t, func(ctx context.Context) error { return p.WatchSplit(ctx, func() { changed <- true }) })
		enterPhase(t, p, backend.SplitSealing)
		next(t, changed)
		m := enterPhase(t, p, backend.SplitRetiring)
		routes, err := m.ShardMap()
		must(t, err)
		equal(t, routes.Shards(), []uint32{1, 3, 4, 5, 6})
		equal(t, routes.Splits(), []shard.Split{splitOfTwo})
		for _, child := range m.Shards[3:] {
			parent.ID = child.ID
			equal(t, child, parent)
		}
		equal(t, enterPhase(t, p, backend.SplitRetiring), m)
		equal(t, enterPhase(t, p, backend.SplitDone), m)
		accepted, err := p.PublishShards(t.Context(), []control.Actual{{Shard: 2, Epoch: 9, Gen: 1}})
		must(t, err)
		equal(t, accepted, []bool{false})
	})
}

func TestRestoreMapPublishesTheSplitsThatEtcdHasMissed(t *testing.T) {
	t.Parallel()
	p := bootstrapped(t, etcdCluster(t), "a").(*Etcd)
	enterPhase(t, p, backend.SplitCopying) // since cancelled
	sealed := []shard.Split{{Parent: 1, Heir: 7, Other: 8, Pivot: 512, Version: 2}, {Parent: 7, Heir: 9, Other: 10, Pivot: 256, Version: 3}}
	_, err := p.RestoreMap(t.Context(), &control.Map{Splits: sealed}, "a")
	must(t, err)
	r, m, err := p.GetSplit(t.Context())
	must(t, err)
	equal(t, m.Splits, sealed)
	equal(t, r, control.SplitRecord{Split: sealed[1], Phase: backend.SplitRetiring, Revision: r.Revision})
	equal(t, m.Shards[0].Frozen, false)
}

func TestRecordsKeepTheirBytesWithoutASplit(t *testing.T) {
	m := control.FirstMap(control.Seed{Shards: 1, Stores: []string{"a"}})
	equal(t, control.EncodeJSON(mapRecordOf(m)), `{"version":1,"runs":[{"first":0,"last":4095,"shard":1}]}`)
	equal(t, control.EncodeJSON(shardRecordOf(m.Shards[0])), `{"gen":1,"replicas":[{"rid":1,"store":"a"}],"next_rid":2}`)
}

func TestOnlyTheFirstBootstrapDecidesOnAutomaticSplits(t *testing.T) {
	both(t, func(t *testing.T, c cluster) {
		p := bootstrapped(t, c, "a")
		m, err := p.Map(t.Context())
		must(t, err)
		must(t, p.Bootstrap(t.Context(), control.Seed{ClusterID: m.ClusterID, Shards: 1, Stores: []string{"b"}, AutoSplit: true}))
		splits := p
		r, err := splits.GetAutoSplit(t.Context())
		must(t, err)
		equal(t, r, control.DefaultAutoSplit(false))
		must(t, splits.PutAutoSplit(t.Context(), r))
		wantError(t, splits.PutAutoSplit(t.Context(), r), control.ErrRecordChanged)
	})
}
