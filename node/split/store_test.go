package split

import (
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/shard"
)

func TestNoEmptyReplicaIsCreatedOverALocalAncestor(t *testing.T) {
	m, _ := shard.EvenMap(1, 1).Apply(shard.Split{Parent: 1, Heir: 2, Other: 3, Pivot: 2048, Version: 2})
	m, _ = m.Apply(shard.Split{Parent: 2, Heir: 4, Other: 5, Pivot: 1024, Version: 3})
	for name, c := range map[string]struct {
		create, local uint32
		want          bool
	}{
		"parent": {4, 2, false}, "grandparent": {4, 1, false}, "sibling": {4, 5, true}, "retired": {2, 0, false}, "not in the map yet": {6, 0, false},
	} {
		if got := MayCreate(m, c.create, func(id uint32) bool { return id == c.local }); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestAStandbyKeepsAParentUntilItHasTheDescendants(t *testing.T) {
	m, _ := shard.EvenMap(1, 1).Apply(shard.Split{Parent: 1, Heir: 2, Other: 3, Pivot: 2048, Version: 2})
	here := []control.Replica{{RID: 4, Store: "here"}}
	standbys := map[uint32]control.Shard{2: {Standbys: here}, 3: {Standbys: here}}
	learner := replica.Status{ReplicaID: 4, Applied: 9, Conf: replica.Conf{Learners: []uint64{4}}}
	voter := replica.Status{ReplicaID: 4, Applied: 9, Conf: replica.Conf{Voters: []uint64{4}}}
	for name, c := range map[string]struct {
		desired map[uint32]control.Shard
		local   map[uint32]replica.Status
		want    bool
	}{
		"one child is empty":            {standbys, map[uint32]replica.Status{1: learner, 2: learner, 3: {ReplicaID: 4}}, true},
		"both children have rows":       {standbys, map[uint32]replica.Status{1: learner, 2: learner, 3: learner}, false},
		"the parent is empty":           {standbys, map[uint32]replica.Status{1: {ReplicaID: 4}}, false},
		"it has missed its demotion":    {standbys, map[uint32]replica.Status{1: voter}, true},
		"the standbys have moved":       {map[uint32]control.Shard{2: {}, 3: {}}, map[uint32]replica.Status{1: learner}, false},
		"the placement is unknown":      {nil, map[uint32]replica.Status{1: learner}, true},
		"a voter without the placement": {nil, map[uint32]replica.Status{1: voter}, false},
	} {
		h := Holdings{Store: "here", Map: m, Desired: c.desired, StatusOf: func(id uint32) replica.Status { return c.local[id] }}
		if got := h.MustKeep(1); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
