package failover

import (
	"slices"

	"github.com/carillon-scheduler/carillon/shard"
)

// partOf returns the choices that a store may have carried out in this attempt and in those that it replaces, with the latest map.
// It returns nil if none of them had a plan.
func (r *Record) partOf(store string) *Plan {
	if r.Plan == nil {
		return r.Earlier
	}
	part := &Plan{Map: r.Plan.Map, Shards: r.shardsOf(store)}
	if r.Earlier != nil {
		for _, earlier := range r.Earlier.Shards {
			if !slices.ContainsFunc(part.Shards, func(c Choice) bool { return c.Shard == earlier.Shard }) {
				part.Shards = append(part.Shards, earlier)
			}
		}
	}
	return part
}

// originals describes a store's replicas as they were before it carried out its part of uncommitted plans, so that a replacement can
// compare them with those of a node that has returned. A recreated shard is left out, and derived shards count as their source.
func originals(replicas []Replica, part *Plan) (found []Replica, err error) {
	m, err := shard.DecodeMap(part.Map)
	if err != nil {
		return nil, err
	}
	for _, r := range replicas {
		i := slices.IndexFunc(part.Shards, func(c Choice) bool {
			if c.Store == "" {
				return c.Shard == r.Shard
			}
			return c.Source != c.Shard && slices.Contains(offspring(m, c.Source), r.Shard)
		})
		if i < 0 {
			found = append(found, r)
			continue
		}
		c := part.Shards[i]
		isSource := func(r Replica) bool { return r.Shard == c.Source }
		if c.Store == "" || slices.ContainsFunc(replicas, isSource) || slices.ContainsFunc(found, isSource) {
			continue
		}
		source := Replica{Shard: c.Source, Term: c.Term, Index: c.Index, PointMS: c.PointMS, History: c.History, Fork: r.Fork}
		for _, sibling := range part.Shards {
			if sibling.Source == c.Source {
				source.Derived = append(source.Derived, sibling.Shard)
			}
		}
		slices.Sort(source.Derived)
		found = append(found, source)
	}
	return found, nil
}
