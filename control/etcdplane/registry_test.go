package etcdplane

import (
	"errors"
	"slices"
	"sync"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/placement"
)

// awaiting returns the plane of a cluster whose shard 1 is awaited from n1, and the given number of further shards from n2.
func awaiting(t *testing.T, p control.Plane, further int) control.RegistryPlane {
	t.Helper()
	must(t, p.Bootstrap(t.Context(), control.Seed{ClusterID: store("a", 1).ClusterID, Shards: 1 + further, Stores: []string{"a"}}))
	r := control.Registry{Origin: "plan", History: 7, Holders: []control.Holder{{Node: "n1", Shards: []uint32{1}}, {Node: "n2"}}}
	for i := range further {
		r.Holders[1].Shards = append(r.Holders[1].Shards, uint32(2+i))
	}
	must(t, control.AwaitShards(t.Context(), p, r))
	return p
}

func wantAwaited(t *testing.T, p control.RecordPlane, want ...string) {
	t.Helper()
	r, err := control.ReadRegistry(t.Context(), p)
	must(t, err)
	if !slices.Equal(r.Awaited(), want) {
		t.Fatalf("awaited nodes are %v, want %v", r.Awaited(), want)
	}
}

func TestOnlyOneStoreRegistersTheShardsOfANode(t *testing.T) {
	both(t, func(t *testing.T, c cluster) {
		const further = 1023
		p := c.open(t)
		plane := awaiting(t, p, further)
		for _, h := range []control.Holding{{Origin: "other plan", Node: "n2", Store: "b"}, {Origin: "plan", Node: "n9", Store: "b"}} {
			_, err := control.RegisterShards(t.Context(), plane, h)
			wantError(t, err, control.ErrNotAwaited)
		}
		wantAwaited(t, plane, "n1", "n2")

		copies, errs := []string{"b", "c", "d"}, make([]error, 3)
		var racing sync.WaitGroup
		for i, store := range copies {
			racing.Go(func() {
				_, errs[i] = control.RegisterShards(t.Context(), plane, control.Holding{Origin: "plan", Node: "n2", Store: store})
			})
		}
		_, err := control.RegisterShards(t.Context(), plane, control.Holding{Origin: "plan", Node: "n1", Store: "a"})
		racing.Wait()
		must(t, err)
		winner := slices.Index(errs, nil)
		for i, err := range errs {
			if i != winner {
				wantError(t, err, control.ErrNotAwaited)
			}
		}
		wantAwaited(t, plane)
		m, err := p.Map(t.Context())
		must(t, err)
		equal(t, len(m.Shards), 1+further)
		for _, s := range m.Shards[1:] {
			if want := []control.Replica{{RID: 1, Store: copies[winner]}}; s.Gen != 1 || !slices.Equal(s.Replicas, want) {
				t.Fatalf("shard is %+v, want replicas %v", s, want)
			}
		}
	})
}

func TestAClusterWithoutARegistryAwaitsNoShards(t *testing.T) {
	t.Parallel()
	plane := control.NewMemory().Plane()
	wantAwaited(t, plane)
	_, err := control.RegisterShards(t.Context(), plane, control.Holding{Origin: "plan", Node: "n1", Store: "a"})
	wantError(t, err, control.ErrNotAwaited)
}

func TestPlacementLeavesAShardAloneUntilItIsRegistered(t *testing.T) {
	t.Parallel()
	ctx, memory := t.Context(), control.NewMemory()
	p := memory.Plane()
	plane := awaiting(t, p, 1)
	for _, uuid := range []string{"a", "b", "c", "d"} {
		s, own := store(uuid, 1), p
		if s.Name = uuid; uuid != "a" {
			own = memory.Plane()
		}
		_, err := own.Register(ctx, s)
		must(t, err)
	}
	view := func() control.View {
		v, err := p.Placement(ctx)
		must(t, err)
		return v
	}
	equal(t, len(placement.Place(view()).Changes), 0)
	equal(t, len(placement.BalanceLeaders(view())), 0)
	equal(t, placement.DutyOf(shardOf(t, p, 2), control.Actual{}, "a", 0, 0), placement.Duty{})
	equal(t, placement.DutyOf(shardOf(t, p, 2), control.Actual{}, "b", 1, 1), placement.Duty{Stands: true})

	holding := control.Holding{Origin: "plan", Node: "n2", Store: "b"}
	memory.LoseAnswers(1)
	if _, err := control.RegisterShards(ctx, plane, holding); !errors.Is(err, control.ErrUnavailable) {
		t.Fatalf("the response was not lost: %v", err)
	}
	_, err := control.RegisterShards(ctx, plane, holding)
	must(t, err)
	_, err = p.PublishShards(ctx, []control.Actual{{Shard: 2, Epoch: 1, Gen: 1, Voters: []control.Replica{{RID: 1, Store: "b"}}}})
	must(t, err)
	v := view()
	changes := placement.Place(v).Changes
	if len(changes) != 1 || changes[0].ID != 2 || len(changes[0].Replicas) != control.MaxReplicas ||
		changes[0].Replicas[0] != (control.Replica{RID: 1, Store: "b"}) {
		t.Fatalf("changes are %+v, want two more replicas of shard 2", changes)
	}
	must(t, p.ChangeShard(ctx, controller(t, p), changes[0], v.BasisOf(changes[0])))

	_, err = control.RegisterShards(ctx, plane, holding) // as after a crash
	must(t, err)
	equal(t, len(shardOf(t, p, 2).Replicas), control.MaxReplicas)
	wantAwaited(t, plane, "n1")
}
