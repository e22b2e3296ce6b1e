package failover

import (
	"cmp"
	"errors"
	"slices"

	"github.com/carillon-scheduler/carillon/node/internal/recovery"
	"github.com/carillon-scheduler/carillon/shard"
)

// Plan says which replica each shard continues from.
type Plan struct {
	// Map is the encoded shard map, and Shards has one Choice for each of its shards, in order.
	Map    []byte   `json:"map"`
	Shards []Choice `json:"shards"`
	// Fork is the latest one among the chosen replicas.
	Fork recovery.Fork `json:"fork,omitzero"`
}

// Choice is the source of one shard.
type Choice struct {
	Shard uint32 `json:"shard"`
	// Store has the chosen replica, and is empty if the shard is lost. Source is the shard of that replica: Shard or an ancestor.
	Store  string `json:"store,omitempty"`
	Source uint32 `json:"source,omitempty"`
	// Term, Index, PointMS and History are those of the Replica.
	Term    uint64 `json:"term,omitempty"`
	Index   uint64 `json:"index,omitempty"`
	PointMS int64  `json:"point_ms,omitempty"`
	History uint64 `json:"history,omitempty"`
}

// lost returns the shards that have no replica.
func (p *Plan) lost() (shards []uint32) {
	for _, c := range p.Shards {
		if c.Store == "" {
			shards = append(shards, c.Shard)
		}
	}
	return shards
}

// pointMS returns the earliest recovery point of the shards that have a replica, or 0 if there are none.
func (p *Plan) pointMS() (earliest int64) {
	found := false
	for _, c := range p.Shards {
		if c.Store != "" && (!found || c.PointMS < earliest) {
			earliest, found = c.PointMS, true
		}
	}
	return earliest
}

// Choose returns the plan for the reported replicas. It is a pure function, and gives every slot exactly one shard.
//
// The map has every split that a node's map, or a best replica, shows to be sealed. The children of a split are used if all their
// slots survive. Otherwise both are derived from the parent, because an event log that forks from a more recent parent than its sibling
// has could not be read.
func Choose(reports []Report) (*Plan, error) {
	c := chooser{load: map[string]int{}}
	for _, r := range reports {
		if r.Map == nil {
			continue
		}
		m, err := shard.DecodeMap(r.Map)
		if err != nil {
			return nil, err
		}
		if c.m == nil || m.Version() > c.m.Version() {
			c.m = m
		}
	}
	if c.m == nil {
		return nil, errors.New("no node of the region has the shard map")
	}
	c.addSealedSplits(bestReplicas(reports, func(Replica) bool { return true }))
	c.best = bestReplicas(reports, c.isUsable)
	for _, id := range c.m.First().Shards() {
		c.assign(id)
	}
	slices.SortFunc(c.plan.Shards, func(a, b Choice) int { return cmp.Compare(a.Shard, b.Shard) })
	c.plan.Map = c.m.Encode()
	return &c.plan, nil
}

// candidate is the best replica of a shard, with the stores that have an identical one.
type candidate struct {
	Replica
	stores []string
}

// bestReplicas compares the eligible replicas as a raft election does.
func bestReplicas(reports []Report, isEligible func(Replica) bool) map[uint32]candidate {
	best := map[uint32]candidate{}
	for _, report := range reports {
		for _, r := range report.Replicas {
			b, ok := best[r.Shard]
			switch order := cmp.Or(cmp.Compare(r.Term, b.Term), cmp.Compare(r.Index, b.Index)); {
			case !isEligible(r):
			case !ok || order > 0:
				best[r.Shard] = candidate{r, []string{report.Node.Store}}
			case order == 0:
				b.PointMS, b.stores = max(b.PointMS, r.PointMS), append(b.stores, report.Node.Store)
				best[r.Shard] = b
			}
		}
	}
	return best
}

type chooser struct {
	m    *shard.Map
	best map[uint32]candidate
	// load counts the shards that each store has been given.
	load map[string]int
	plan Plan
}

// addSealedSplits extends the map. It ignores a split that does not fit, whose seal cannot have been committed.
func (c *chooser) addSealedSplits(best map[uint32]candidate) {
	var births, seals []shard.Split
	for _, b := range best {
		births, seals = append(births, b.Birth), append(seals, b.Seal)
	}
	// A child proves its split, whereas a seal may be the uncommitted end of a log. Of two such seals, the later one has the higher heir.
	slices.SortFunc(seals, func(a, b shard.Split) int { return cmp.Compare(b.Heir, a.Heir) })
	splits := append(births, seals...)
	slices.SortStableFunc(splits, func(a, b shard.Split) int { return cmp.Compare(a.Version, b.Version) })
	for _, s := range splits {
		if next, err := c.m.Apply(s); err == nil {
			c.m = next
		}
	}
}

// isUsable reports whether a replica can supply all its slots. A shard cannot be split during a quarantine, which derived ones are in.
func (c *chooser) isUsable(r Replica) bool {
	if r.Derived != nil {
		return slices.Equal(r.Derived, slices.Sorted(slices.Values(c.m.Descendants(r.Shard))))
	}
	return !r.InQuarantine || !c.m.IsRetired(r.Shard)
}

func (c *chooser) has(id uint32) bool {
	_, ok := c.best[id]
	return ok
}

func (c *chooser) childrenSurvive(id uint32) bool {
	s, isRetired := c.m.SplitOf(id)
	survives := func(child uint32) bool { return c.has(child) || c.childrenSurvive(child) }
	return isRetired && survives(s.Heir) && survives(s.Other)
}

// assign chooses the sources of a shard's descendants.
func (c *chooser) assign(id uint32) {
	s, isRetired := c.m.SplitOf(id)
	switch {
	case c.has(id) && !c.childrenSurvive(id):
		b := c.best[id]
		store := slices.MinFunc(b.stores, func(x, y string) int { return cmp.Or(cmp.Compare(c.load[x], c.load[y]), cmp.Compare(x, y)) })
		for _, shard := range c.m.Descendants(id) {
			c.plan.Shards = append(c.plan.Shards, Choice{shard, store, id, b.Term, b.Index, b.PointMS, b.History})
			c.load[store]++
		}
		c.plan.Fork = c.plan.Fork.Later(b.Fork)
	case isRetired:
		c.assign(s.Heir)
		c.assign(s.Other)
	default:
		c.plan.Shards = append(c.plan.Shards, Choice{Shard: id})
	}
}
