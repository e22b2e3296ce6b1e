package control

import (
	"errors"
	"slices"
	"sync"
	"testing"
)

// awaiting returns the plane of a cluster whose shard 1 is awaited from n1, and the given number of further shards from n2.
func awaiting(t *testing.T, p Plane, further int) RegistryPlane {
	t.Helper()
	must(t, p.Bootstrap(t.Context(), Seed{ClusterID: store("a", 1).ClusterID, Shards: 1 + further, Stores: []string{"a"}}))
	r := Registry{Origin: "plan", History: 7, Holders: []Holder{{Node: "n1", Shards: []uint32{1}}, {Node: "n2"}}}
	for i := range further {
		r.Holders[1].Shards = append(r.Holders[1].Shards, uint32(2+i))
	}
	must(t, AwaitShards(t.Context(), p.(RegistryPlane), r))
	return p.(RegistryPlane)
}

func wantAwaited(t *testing.T, p RecordPlane, want ...string) {
	t.Helper()
	r, err := ReadRegistry(t.Context(), p)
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
		for _, h := range []Holding{{"other plan", "n2", "b"}, {"plan", "n9", "b"}} {
			_, err := RegisterShards(t.Context(), plane, h)
			wantError(t, err, ErrNotAwaited)
		}
		wantAwaited(t, plane, "n1", "n2")

		copies, errs := []string{"b", "c", "d"}, make([]error, 3)
		var racing sync.WaitGroup
		for i, store := range copies {
			racing.Go(func() { _, errs[i] = RegisterShards(t.Context(), plane, Holding{"plan", "n2", store}) })
		}
		_, err := RegisterShards(t.Context(), plane, Holding{"plan", "n1", "a"})
		racing.Wait()
		must(t, err)
		winner := slices.Index(errs, nil)
		for i, err := range errs {
			if i != winner {
				wantError(t, err, ErrNotAwaited)
			}
		}
		wantAwaited(t, plane)
		m, err := p.Map(t.Context())
		must(t, err)
		equal(t, len(m.Shards), 1+further)
		for _, s := range m.Shards[1:] {
			if want := []Replica{{1, copies[winner]}}; s.Gen != 1 || !slices.Equal(s.Replicas, want) {
				t.Fatalf("shard is %+v, want replicas %v", s, want)
			}
		}
	})
}

func TestAClusterWithoutARegistryAwaitsNoShards(t *testing.T) {
	t.Parallel()
	plane := NewMemory().Plane()
	wantAwaited(t, plane)
	_, err := RegisterShards(t.Context(), plane, Holding{"plan", "n1", "a"})
	wantError(t, err, ErrNotAwaited)
}

func TestPlacementLeavesAShardAloneUntilItIsRegistered(t *testing.T) {
	t.Parallel()
	ctx, memory := t.Context(), NewMemory()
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
	view := func() View {
		v, err := p.Placement(ctx)
		must(t, err)
		return v
	}
	equal(t, len(Place(view()).Changes), 0)
	equal(t, len(BalanceLeaders(view())), 0)
	equal(t, DutyOf(shardOf(t, p, 2), Actual{}, "a", 0, 0), Duty{})
	equal(t, DutyOf(shardOf(t, p, 2), Actual{}, "b", 1, 1), Duty{Stands: true})

	holding := Holding{"plan", "n2", "b"}
	memory.LoseAnswers(1)
	if _, err := RegisterShards(ctx, plane, holding); !errors.Is(err, ErrUnavailable) {
		t.Fatalf("the response was not lost: %v", err)
	}
	_, err := RegisterShards(ctx, plane, holding)
	must(t, err)
	_, err = p.PublishShards(ctx, []Actual{{Shard: 2, Epoch: 1, Gen: 1, Voters: []Replica{{1, "b"}}}})
	must(t, err)
	v := view()
	changes := Place(v).Changes
	if len(changes) != 1 || changes[0].ID != 2 || len(changes[0].Replicas) != MaxReplicas || changes[0].Replicas[0] != (Replica{1, "b"}) {
		t.Fatalf("changes are %+v, want two more replicas of shard 2", changes)
	}
	must(t, p.ChangeShard(ctx, controller(t, p), changes[0], v.BasisOf(changes[0])))

	_, err = RegisterShards(ctx, plane, holding) // as after a crash
	must(t, err)
	equal(t, len(shardOf(t, p, 2).Replicas), MaxReplicas)
	wantAwaited(t, plane, "n1")
}
