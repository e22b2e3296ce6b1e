// Package placement decides where replicas and leaderships go. It does not depend on etcd.
//
// [Place], [BalanceLeaders] and [AdvanceRegions] are pure functions of a [control.View], which the simulation calls
// directly. Every node runs a [Controller], and the elected one carries out their decisions. [DutyOf] tells a store
// what a placement requires of it.
//
// The functions are safe for concurrent use. A Controller's Run blocks until its context ends.
//
// The package is not stable: any release may change it.
package placement

import (
	"cmp"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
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

// Plan lists the placement changes to make.
type Plan struct {
	// Gone are the stores to declare gone, because their node has returned with a new store.
	Gone []string
	// Changes are the new desired placements. Each succeeds the shard's generation in the view.
	Changes []control.Shard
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
func Place(v control.View) Plan {
	v.Wanted = slices.DeleteFunc(slices.Clone(v.Wanted), func(s control.Shard) bool { return len(s.Replicas) == 0 })
	p := newPlacer(v)
	var plan Plan
	for _, s := range v.Stores {
		if p.replaced[s.UUID] && s.State != control.StoreGone {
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
	v      control.View
	stores map[string]control.StoreView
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
	changes   []control.Shard
	changed   map[uint32]bool
}

func newPlacer(v control.View) *placer {
	p := &placer{
		v: v, stores: map[string]control.StoreView{}, replaced: map[string]bool{}, replicas: map[string]int{}, changed: map[uint32]bool{},
		zoned: v.Regions.IsSet() || len(control.Unlocated(control.StoresOf(v))) == 0,
	}
	for _, s := range v.Stores {
		p.stores[s.UUID] = s
	}
	for _, s := range v.Stores {
		p.replaced[s.UUID] = p.isReplaced(s)
		switch {
		case !control.IsUp(s.StoreRecord) || p.superseded(s):
		case v.Regions.IsHome(s.Locality):
			p.usable = append(p.usable, s.UUID)
		case v.Regions.IsStandby(s.Locality):
			p.usableStandby = append(p.usableStandby, s.UUID)
		}
	}
	for _, s := range v.Wanted {
		for _, r := range control.AllReplicas(s) {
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
func (p *placer) isReplaced(s control.StoreView) bool { return !s.Live && p.superseded(s) }

// superseded reports whether the store's node has a newer store. If so, this one is lost even if its lease has not
// expired yet.
func (p *placer) superseded(s control.StoreView) bool {
	return slices.ContainsFunc(p.v.Stores, func(o control.StoreView) bool { return o.Name == s.Name && o.NodeID > s.NodeID })
}

// lost reports whether a store's replicas must be recreated elsewhere. An unregistered store counts as lost.
func (p *placer) lost(store string) bool {
	s, known := p.stores[store]
	return !known || s.State == control.StoreGone || p.replaced[store] || !s.Live && s.For >= lostAfter
}

func (p *placer) hasLost(s control.Shard) bool {
	return slices.ContainsFunc(s.Replicas, func(r control.Replica) bool { return p.lost(r.Store) })
}

// settled reports whether a shard has reached its desired generation.
func (p *placer) settled(s control.Shard) bool {
	a, published := p.v.Actual[s.ID]
	return published && a.Gen == s.Gen
}

// votersChanging reports whether a shard has an unfinished change that concerns more than its standbys.
func (p *placer) votersChanging(s control.Shard) bool {
	return !p.settled(s) && !(p.v.Regions.IsSet() && p.hasItsVoters(s))
}

// mayRepair reports whether a shard's voters may be changed now. An unfinished move to a region that is no longer the
// home is undone at once.
func (p *placer) mayRepair(s control.Shard) bool {
	if p.votersChanging(s) {
		return p.hasLost(s) || p.votesOutside(s)
	}
	return p.changing < MaxChanging || p.stuck(s)
}

// stuck reports whether a shard can never reach its desired generation, because it waits for a replica on a lost
// store: either to be created, or to receive the entries that make its promotion to voter durable.
func (p *placer) stuck(s control.Shard) bool { return !p.settled(s) && p.hasLost(s) }

// repair replaces a shard's voters that are lost, draining or outside the home, and adds missing ones. A voter that
// cannot be replaced is kept, because it counts toward the majority and may return.
func (p *placer) repair(s control.Shard) {
	next := control.CloneShard(s)
	for i, voter := range s.Replicas {
		old := voter.Store
		if !p.lost(old) && p.stores[old].State != control.StoreDraining && (!p.outside(old) || p.awaitsStandby(s)) {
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
	if lack := control.MaxReplicas - len(next.Replicas); lack > 0 && p.freeNodes(next)+len(p.promotable(next, "")) >= lack {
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
func (p *placer) nextVoter(s *control.Shard, instead string) (control.Replica, bool) {
	if standbys := p.promotable(*s, instead); len(standbys) > 0 {
		return standbys[0], true
	}
	if to, ok := p.bestOf(p.usable, *s, instead); ok {
		return newReplica(s, to), true
	}
	return control.Replica{}, false
}

func (p *placer) propose(s, next control.Shard) {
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
func (p *placer) dropped(s, next control.Shard) (gone []control.Replica) {
	if p.settled(s) {
		return nil
	}
	for _, r := range slices.Concat(s.Dropped, control.AllReplicas(s)) {
		if !slices.Contains(control.AllReplicas(next), r) {
			gone = append(gone, r)
		}
	}
	return gone
}

// move replaces the replica at index i with a new one on the store named to.
func (p *placer) move(s *control.Shard, i int, to string) { p.put(s, i, newReplica(s, to)) }

// put replaces the voter at index i with r, which may be a standby.
func (p *placer) put(s *control.Shard, i int, r control.Replica) {
	p.removeStandby(s, r)
	p.demote(s, s.Replicas[i])
	p.replicas[s.Replicas[i].Store]--
	p.replicas[r.Store]++
	s.Replicas[i] = r
}

// undestroyed returns the replicas that an unfinished change may have dropped.
func (p *placer) undestroyed(s control.Shard) []control.Replica {
	if p.settled(s) {
		return nil
	}
	return slices.Concat(p.v.Actual[s.ID].Voters, p.v.Actual[s.ID].Learners, s.Dropped)
}

// restorable returns a dropped replica that can replace the one on the store named instead. The shard has not yet
// reached a desired configuration without that replica, so it has not been destroyed. A replica on a draining store is
// the last resort.
func (p *placer) restorable(s control.Shard, instead string) (control.Replica, bool) {
	for _, state := range []control.StoreState{control.StoreUp, control.StoreDraining} {
		for _, r := range p.undestroyed(s) {
			store := p.stores[r.Store]
			if store.Live && store.State == state && !p.superseded(store) && !p.outside(r.Store) && p.apart(s, r.Store, instead) {
				return r, true
			}
		}
	}
	return control.Replica{}, false
}

// freeNodes counts the nodes that have a usable store which is free for another replica of s.
func (p *placer) freeNodes(s control.Shard) int {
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
func (p *placer) free(s control.Shard, store, instead string) bool {
	here := func(r control.Replica) bool { return r.Store == store }
	a := p.v.Actual[s.ID]
	return p.apart(s, store, instead) && !slices.ContainsFunc(s.Standbys, here) &&
		!slices.ContainsFunc(a.Voters, here) && !slices.ContainsFunc(a.Learners, here) &&
		(p.settled(s) || !slices.ContainsFunc(s.Dropped, here))
}

// apart reports whether s has no desired replica on store, nor on any other store of the same node, live or not,
// except instead. Two replicas on one machine provide no redundancy.
func (p *placer) apart(s control.Shard, store, instead string) bool {
	return !control.HasVoterOn(s, store) && !slices.ContainsFunc(s.Replicas, func(r control.Replica) bool {
		name := p.stores[r.Store].Name
		return r.Store != instead && name != "" && name == p.stores[store].Name
	})
}

// bestOf chooses among the candidate stores that are free for a replica of s. It prefers the zone with the fewest other
// replicas of s, and then the store with the fewest replicas.
func (p *placer) bestOf(candidates []string, s control.Shard, instead string) (best string, ok bool) {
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

// rebalance moves replicas, a few at a time, to stores that have at least two fewer than their source.
func (p *placer) rebalance(wanted []control.Shard) {
	for p.changing < maxRebalancing && (p.moveOne(wanted, false) || p.moveOne(wanted, true)) {
	}
}

// moveOne plans the move of one leader replica if leads is true, and of one follower otherwise. Followers are tried
// first, because moving a leader also costs a leadership transfer.
func (p *placer) moveOne(wanted []control.Shard, leads bool) bool {
	full := slices.Clone(p.usable)
	slices.SortStableFunc(full, func(a, b string) int { return cmp.Compare(p.replicas[b], p.replicas[a]) })
	for _, from := range full {
		for _, s := range wanted {
			if s.Frozen || p.changed[s.ID] || !p.settled(s) || len(s.Replicas) < control.MaxReplicas ||
				(p.v.Leaders[s.ID] == from) != leads {
				continue
			}
			i := slices.IndexFunc(s.Replicas, func(r control.Replica) bool { return r.Store == from })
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
			next := control.CloneShard(s)
			p.move(&next, i, to)
			p.propose(s, next)
			return true
		}
	}
	return false
}

// newReplica returns a replica on store with the next unused id.
func newReplica(s *control.Shard, store string) control.Replica {
	s.NextRID++
	return control.Replica{RID: s.NextRID - 1, Store: store}
}
