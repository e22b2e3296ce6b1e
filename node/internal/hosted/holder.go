package hosted

import (
	"slices"

	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/shard"
)

// HolderOf returns the stored replica that has a shard's rows: the shard's own or, if it has not started here yet, its nearest
// ancestor's.
func HolderOf(replicas []replica.ReplicaState, m *shard.Map, id uint32) (replica.ReplicaState, bool) {
	if i := slices.IndexFunc(replicas, func(s replica.ReplicaState) bool { return s.Shard == id }); i >= 0 {
		return replicas[i], true
	}
	if s, isChild := m.BirthOf(id); isChild {
		return HolderOf(replicas, m, s.Parent)
	}
	return replica.ReplicaState{}, false
}
