package placement

import (
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/control"
)

// WithoutReplica returns the placement of a shard without its replica on store. It returns an error, which explains the
// reason to an operator, unless the other two replicas can keep the shard available and store can take the new one.
// The replica may be a standby. Other standbys need not be reachable.
func WithoutReplica(v control.View, id uint32, store string) (control.Shard, error) {
	s, ok := v.Shard(id)
	isDropped := func(r control.Replica) bool { return r.Store == store }
	standby := slices.IndexFunc(s.Standbys, isDropped)
	switch {
	case !ok:
		return control.Shard{}, control.ErrNoShard
	case s.Frozen:
		return control.Shard{}, fmt.Errorf("the shard is being split; end that with 'carillon cluster split %d --cancel'", id)
	case !v.IsComplete(id):
		return control.Shard{}, fmt.Errorf("the shard does not have %d replicas, or its replicas are being moved", control.MaxReplicas)
	case !control.HasVoterOn(s, store) && standby < 0:
		return control.Shard{}, fmt.Errorf("the shard has no replica on store %s", store)
	}
	needed := s.Replicas
	if standby >= 0 {
		needed = slices.Concat(needed, s.Standbys[standby:standby+1])
	}
	for _, r := range needed {
		i := slices.IndexFunc(v.Stores, func(s control.StoreView) bool { return s.UUID == r.Store })
		switch {
		case i < 0:
			return control.Shard{}, fmt.Errorf("store %s is not registered", r.Store)
		case !v.Stores[i].Live:
			return control.Shard{}, fmt.Errorf("node %s is unreachable", v.Stores[i].Name)
		case v.Stores[i].State != control.StoreUp:
			return control.Shard{}, fmt.Errorf("node %s is %s", v.Stores[i].Name, v.Stores[i].State)
		}
	}
	next := control.CloneShard(s)
	next.Gen, next.Dropped = s.Gen+1, nil
	next.Replicas = slices.DeleteFunc(next.Replicas, isDropped)
	if next.Standbys = slices.DeleteFunc(next.Standbys, isDropped); len(next.Standbys) == 0 {
		next.Standbys = nil // as it is read back
	}
	return next, nil
}
