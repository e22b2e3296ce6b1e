package etcdplane

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/placement"
)

// drop removes the replica on store, based on v.
func (x takeover) drop(v control.View, store string) (control.Shard, error) {
	x.t.Helper()
	next, err := placement.WithoutReplica(v, 1, store)
	must(x.t, err)
	return next, x.p.DropReplica(x.t.Context(), next, v.BasisOf(next))
}

func TestADroppedReplicaIsCreatedAgainUnderANewID(t *testing.T) {
	everywhere(t, func(t *testing.T, c cluster) {
		x := newTakeover(t, c)
		v := x.view("d")
		next, err := x.drop(v, "b")
		must(t, err)
		equal(t, shardOf(t, x.p, 1).Replicas, []control.Replica{{RID: 1, Store: "a"}, {RID: 3, Store: "c"}})
		_, err = x.drop(v, "b") // a retry after a lost response
		must(t, err)

		equal(t, len(placement.Place(x.view("d")).Changes), 0) // the group still has the old replica
		equal(t, x.tell(6, control.Actual{Gen: next.Gen, Voters: next.Replicas}), true)
		equal(t, x.view("d").IsComplete(1), false)
		next, err = x.carryOut(x.view("d"))
		must(t, err)
		equal(t, next.Replicas, []control.Replica{{RID: 1, Store: "a"}, {RID: 3, Store: "c"}, {RID: 4, Store: "b"}})
		equal(t, x.view("d").IsComplete(1), false)
		equal(t, x.tell(6, control.Actual{Gen: next.Gen, Voters: next.Replicas}), true)
		equal(t, x.view("d").IsComplete(1), true)
	})
}

func TestConcurrentRepairsCannotDropTwoReplicas(t *testing.T) {
	both(t, func(t *testing.T, c cluster) {
		x := newTakeover(t, c)
		v := x.view()
		next, err := x.drop(v, "b")
		must(t, err)
		_, err = x.drop(v, "c")
		wantGen(t, err, &control.GenError{Shard: 1, Expected: 1, Current: 2})
		equal(t, shardOf(t, x.p, 1).Replicas, next.Replicas)

		equal(t, x.tell(6, control.Actual{Gen: next.Gen, Voters: next.Replicas}), true)
		if _, err := placement.WithoutReplica(x.view(), 1, "c"); err == nil {
			t.Error("a shard with two replicas may lose another")
		}
		next.ID = 9
		if err := x.p.DropReplica(t.Context(), next, control.Basis{}); !errors.Is(err, control.ErrNoShard) {
			t.Errorf("an unknown shard: %v", err)
		}
	})
}

func TestAReplicaIsDroppedOnlyWhileAllThreeNodesAreAvailable(t *testing.T) {
	x := newTakeover(t, memoryCluster())
	for _, c := range []struct {
		store, want string
		change      func(*control.View)
	}{
		{"b", "unreachable", func(v *control.View) { *v = x.view("a") }},
		{"b", "unreachable", func(v *control.View) { *v = x.view("b") }},
		{"b", "draining", func(v *control.View) {
			v.Stores[slices.IndexFunc(v.Stores, func(s control.StoreView) bool { return s.UUID == "c" })].State = control.StoreDraining
		}},
		{"b", "not registered", func(v *control.View) { v.Stores = nil }},
		{"b", "being moved", func(v *control.View) { v.Wanted[0].Gen++ }},
		{"d", "no replica on store d", func(*control.View) {}},
	} {
		v := x.view()
		c.change(&v)
		if _, err := placement.WithoutReplica(v, 1, c.store); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("error %v, want one with %q", err, c.want)
		}
	}
}
