package split

import (
	"testing"

	"github.com/carillon-scheduler/carillon/internal/shard"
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
