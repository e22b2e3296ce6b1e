package control

import (
	"cmp"
	"slices"
	"time"
)

const (
	// MaxChanging limits how many shards in the cluster may be changing their replicas at once.
	MaxChanging = 8
	// maxRebalancing is the lower limit for changes that only balance load, so that they do not delay repairs.
	maxRebalancing = 2
	// lostAfter is how long a store must be unreachable before its replicas are recreated on other stores, if there
	// are any.
	lostAfter = 5 * time.Minute
)

// StoreView is a store as a controller sees it.
type StoreView struct {
	StoreRecord
	// For is how long Live has had its current value, as far as this controller has observed.
	For time.Duration
	// Unfit means that the store is to receive no leaderships, for example because it is slow. It too is the controller's observation.
	Unfit bool
}

// View is the cluster state on which a controller bases its decisions.
type View struct {
	// Stores are all registered stores, including those that are gone, sorted by node id.
	Stores []StoreView
	// Wanted is the desired placement of every shard, sorted by id.
	Wanted []Shard
	// Actual holds each shard's published configuration, if it has one.
	Actual map[uint32]Actual
	// Leaders holds the leading store of each shard that has a leader.
	Leaders map[uint32]string
	// Regions is zero if the cluster has none.
	Regions Regions
	// CaughtUp holds the ids of each shard's replicas that keep up with its leader. Like StoreView.For, it is the
	// controller's observation. It matters only while a shard has several standbys, or a switchover is being prepared.
	CaughtUp map[uint32][]uint64
}

// Plan lists the placement changes to make.
type Plan struct {
	// Gone are the stores to declare gone, because their node has returned with a new store.
	Gone []string
	// Changes are the new desired placements. Each succeeds the shard's generation in the view.
	Changes []Shard
}

// Place plans where replicas go. It always returns the same plan for the same view.
//
// Every shard gets MaxReplicas replicas on different live stores, preferring different zones and then the stores with
// the fewest replicas. A shard never grows to only two replicas, because it would then stop if either were lost.
// Replicas on lost or draining stores are replaced, if necessary in a zone that already has one. Replicas that share a
// zone move apart once they can. When nothing else needs doing, replicas move from fuller stores to emptier ones, as
// far as that keeps them spread over zones. Zones count only if every node has a locality.
//
// A shard that has not yet reached its desired placement is left alone, unless it is waiting for a replica on a lost
// store and so never will. That replica is then assigned to another store. If no store is available, a replica that
// the unfinished change had dropped is desired again.
//
// With regions, all of this happens among the home's stores, and each shard also gets standbys in the standby region. A
// voter outside the home is replaced, by a standby if the home has one.
//
// A frozen shard is left alone too. Its split is cancelled if one of its stores is lost or drained.
//
// A shard without replicas is waiting for the node that brings its rows (see Registry), and must never get empty ones.
func Place(v View) Plan {
	v.Wanted = slices.DeleteFunc(slices.Clone(v.Wanted), func(s Shard) bool { return len(s.Replicas) == 0 })
	p := newPlacer(v)
	var plan Plan
	for _, s := range v.Stores {
		if p.replaced[s.UUID] && s.State != StoreGone {
			plan.Gone = append(plan.Gone, s.UUID)
		}
	}
	// Repair the shards that have lost a replica before making any other change.
	for _, lostFirst := range []bool{true, false} {
		for _, s := range v.Wanted {
			if !s.Frozen && p.hasLost(s) == lostFirst && p.mayRepair(s) {
				p.repair(s)
			}
		}
	}
	if v.Regions.Switchover == nil { // it would have to wait for the new replicas' snapshots
		p.spread(v.Wanted)
		if len(p.changes) == 0 && !p.unhealthy {
			p.rebalance(v.Wanted)
		}
	}
	p.placeStandbys(v.Wanted)
	plan.Changes = p.changes
	return plan
}

// placer holds the working state of one call of Place.
type placer struct {
	v      View
	stores map[string]StoreView
	// usable and usableStandby are the stores that may receive voters and standbys, sorted by node id.
	usable, usableStandby []string
	// zoned is true if every node that may vote has a locality.
	zoned bool
	// replaced marks the unreachable stores whose node now has a newer store.
	replaced map[string]bool
	// replicas counts the desired replicas on each store, including planned changes.
	replicas map[string]int
	// changing counts the shards whose voters are changing, including planned changes.
	changing int
	// unhealthy is true if a shard was found with a voter that must be replaced.
	unhealthy bool
	changes   []Shard
	changed   map[uint32]bool
}

func newPlacer(v View) *placer {
	p := &placer{
		v: v, stores: map[string]StoreView{}, replaced: map[string]bool{}, replicas: map[string]int{}, changed: map[uint32]bool{},
		zoned: v.Regions.IsSet() || len(Unlocated(v.records())) == 0,
	}
	for _, s := range v.Stores {
		p.stores[s.UUID] = s
	}
	for _, s := range v.Stores {
		p.replaced[s.UUID] = p.isReplaced(s)
		switch {
		case !s.isUp() || p.superseded(s):
		case v.Regions.IsHome(s.Locality):
			p.usable = append(p.usable, s.UUID)
		case v.Regions.IsStandby(s.Locality):
			p.usableStandby = append(p.usableStandby, s.UUID)
		}
	}
	for _, s := range v.Wanted {
		for _, r := range s.all() {
			p.replicas[r.Store]++
		}
		// A shard without a leader makes no progress, so it does not count as changing.
		if _, led := v.Leaders[s.ID]; led && p.votersChanging(s) {
			p.changing++
		}
	}
	return p
}

// isReplaced reports whether a store is unreachable and its node has returned with a newer store.
func (p *placer) isReplaced(s StoreView) bool { return !s.Live && p.superseded(s) }

// superseded reports whether the store's node has a newer store. If so, this one is lost even if its lease has not
// expired yet.
func (p *placer) superseded(s StoreView) bool {
	return slices.ContainsFunc(p.v.Stores, func(o StoreView) bool { return o.Name == s.Name && o.NodeID > s.NodeID })
}

// lost reports whether a store's replicas must be recreated elsewhere. An unregistered store counts as lost.
func (p *placer) lost(store string) bool {
	s, known := p.stores[store]
	return !known || s.State == StoreGone || p.replaced[store] || !s.Live && s.For >= lostAfter
}

func (p *placer) hasLost(s Shard) bool {
	return slices.ContainsFunc(s.Replicas, func(r Replica) bool { return p.lost(r.Store) })
}

// settled reports whether a shard has reached its desired generation.
func (p *placer) settled(s Shard) bool {
	a, published := p.v.Actual[s.ID]
	return published && a.Gen == s.Gen
}

// votersChanging reports whether a shard has an unfinished change that concerns more than its standbys.
func (p *placer) votersChanging(s Shard) bool {
	return !p.settled(s) && !(p.v.Regions.IsSet() && p.hasItsVoters(s))
}

// mayRepair reports whether a shard's voters may be changed now. An unfinished move to a region that is no longer the
// home is undone at once.
func (p *placer) mayRepair(s Shard) bool {
	if p.votersChanging(s) {
		return p.hasLost(s) || p.votesOutside(s)
	}
	return p.changing < MaxChanging || p.stuck(s)
}

// stuck reports whether a shard can never reach its desired generation, because it waits for a replica on a lost
// store: either to be created, or to receive the entries that make its promotion to voter durable.
func (p *placer) stuck(s Shard) bool { return !p.settled(s) && p.hasLost(s) }

// repair replaces a shard's voters that are lost, draining or outside the home, and adds missing ones. A voter that
// cannot be replaced is kept, because it counts toward the majority and may return.
func (p *placer) repair(s Shard) {
	next := s.clone()
	for i, voter := range s.Replicas {
		old := voter.Store
		if !p.lost(old) && p.stores[old].State != StoreDraining && (!p.outside(old) || p.awaitsStandby(s)) {
			continue
		}
		p.unhealthy = true
		r, ok := p.nextVoter(&next, old)
		if !ok && (p.lost(old) || p.outside(old)) {
			r, ok = p.restorable(next, old)
		}
		if ok {
			p.put(&next, i, r)
		}
	}
	if lack := MaxReplicas - len(next.Replicas); lack > 0 && p.freeNodes(next)+len(p.promotable(next, "")) >= lack {
		for range lack {
			r, _ := p.nextVoter(&next, "")
			p.removeStandby(&next, r)
			next.Replicas = append(next.Replicas, r)
			p.replicas[r.Store]++
		}
	}
	p.propose(s, next)
}

// nextVoter returns a standby that may be promoted, or else a new replica, to replace the voter on instead if that is
// set.
func (p *placer) nextVoter(s *Shard, instead string) (Replica, bool) {
	if standbys := p.promotable(*s, instead); len(standbys) > 0 {
		return standbys[0], true
	}
	if to, ok := p.bestOf(p.usable, *s, instead); ok {
		return s.newReplica(to), true
	}
	return Replica{}, false
}

func (p *placer) propose(s, next Shard) {
	sameVoters := slices.Equal(next.Replicas, s.Replicas)
	if sameVoters && slices.Equal(next.Standbys, s.Standbys) {
		return
	}
	if len(next.Standbys) == 0 {
		next.Standbys = nil // as it is read back
	}
	next.Gen, next.Dropped = s.Gen+1, p.dropped(s, next)
	p.changes = append(p.changes, next)
	p.changed[s.ID] = true
	if !sameVoters && !p.votersChanging(s) {
		p.changing++
	}
}

// dropped returns the Dropped list for next, which succeeds s.
func (p *placer) dropped(s, next Shard) (gone []Replica) {
	if p.settled(s) {
		return nil
	}
	for _, r := range slices.Concat(s.Dropped, s.all()) {
		if !slices.Contains(next.all(), r) {
			gone = append(gone, r)
		}
	}
	return gone
}

// move replaces the replica at index i with a new one on the store named to.
func (p *placer) move(s *Shard, i int, to string) { p.put(s, i, s.newReplica(to)) }

// put replaces the voter at index i with r, which may be a standby.
func (p *placer) put(s *Shard, i int, r Replica) {
	p.removeStandby(s, r)
	p.demote(s, s.Replicas[i])
	p.replicas[s.Replicas[i].Store]--
	p.replicas[r.Store]++
	s.Replicas[i] = r
}

// undestroyed returns the replicas that an unfinished change may have dropped.
func (p *placer) undestroyed(s Shard) []Replica {
	if p.settled(s) {
		return nil
	}
	return slices.Concat(p.v.Actual[s.ID].Voters, p.v.Actual[s.ID].Learners, s.Dropped)
}

// restorable returns a dropped replica that can replace the one on the store named instead. The shard has not yet
// reached a desired configuration without that replica, so it has not been destroyed. A replica on a draining store is
// the last resort.
func (p *placer) restorable(s Shard, instead string) (Replica, bool) {
	for _, state := range []StoreState{StoreUp, StoreDraining} {
		for _, r := range p.undestroyed(s) {
			store := p.stores[r.Store]
			if store.Live && store.State == state && !p.superseded(store) && !p.outside(r.Store) && p.apart(s, r.Store, instead) {
				return r, true
			}
		}
	}
	return Replica{}, false
}

// freeNodes counts the nodes that have a usable store which is free for another replica of s.
func (p *placer) freeNodes(s Shard) int {
	n, names := 0, map[string]bool{}
	for _, store := range p.usable {
		name := p.stores[store].Name
		if p.free(s, store, "") && (name == "" || !names[name]) {
			names[name] = true
			n++
		}
	}
	return n
}

// free reports whether a replica of s may be created on store, replacing the one on instead if that is set. The store
// must not have a replica of s that is desired, still in the group, or dropped by an unfinished change. An outgoing
// replica is destroyed only once the group has reached its desired configuration.
func (p *placer) free(s Shard, store, instead string) bool {
	here := func(r Replica) bool { return r.Store == store }
	a := p.v.Actual[s.ID]
	return p.apart(s, store, instead) && !slices.ContainsFunc(s.Standbys, here) &&
		!slices.ContainsFunc(a.Voters, here) && !slices.ContainsFunc(a.Learners, here) && (p.settled(s) || !slices.ContainsFunc(s.Dropped, here))
}

// apart reports whether s has no desired replica on store, nor on any other store of the same node, live or not,
// except instead. Two replicas on one machine provide no redundancy.
func (p *placer) apart(s Shard, store, instead string) bool {
	return !s.on(store) && !slices.ContainsFunc(s.Replicas, func(r Replica) bool {
		name := p.stores[r.Store].Name
		return r.Store != instead && name != "" && name == p.stores[store].Name
	})
}

// bestOf chooses among the candidate stores that are free for a replica of s. It prefers the zone with the fewest other
// replicas of s, and then the store with the fewest replicas.
func (p *placer) bestOf(candidates []string, s Shard, instead string) (best string, ok bool) {
	least := 0
	for _, store := range candidates {
		if !p.free(s, store, instead) {
			continue
		}
		if crowding := p.crowding(s, store, instead); !ok || crowding < least || crowding == least && p.replicas[store] < p.replicas[best] {
			best, least, ok = store, crowding, true
		}
	}
	return best, ok
}

func (s Shard) on(store string) bool {
	return slices.ContainsFunc(s.Replicas, func(r Replica) bool { return r.Store == store })
}

// rebalance moves replicas, a few at a time, to stores that have at least two fewer than their source.
func (p *placer) rebalance(wanted []Shard) {
	for p.changing < maxRebalancing && (p.moveOne(wanted, false) || p.moveOne(wanted, true)) {
	}
}

// moveOne plans the move of one leader replica if leads is true, and of one follower otherwise. Followers are tried
// first, because moving a leader also costs a leadership transfer.
func (p *placer) moveOne(wanted []Shard, leads bool) bool {
	full := slices.Clone(p.usable)
	slices.SortStableFunc(full, func(a, b string) int { return cmp.Compare(p.replicas[b], p.replicas[a]) })
	for _, from := range full {
		for _, s := range wanted {
			if s.Frozen || p.changed[s.ID] || !p.settled(s) || len(s.Replicas) < MaxReplicas || (p.v.Leaders[s.ID] == from) != leads {
				continue
			}
			i := slices.IndexFunc(s.Replicas, func(r Replica) bool { return r.Store == from })
			if i < 0 {
				continue
			}
			to, ok := p.bestOf(p.usable, s, from)
			if !ok || p.replicas[from]-p.replicas[to] < 2 || p.crowding(s, to, from) > p.crowding(s, from, from) {
				continue
			}
			if _, _, pending := p.spreadingMove(s, p.usable); pending {
				continue // spread moves this shard, and may choose another replica
			}
			next := s.clone()
			p.move(&next, i, to)
			p.propose(s, next)
			return true
		}
	}
	return false
}
