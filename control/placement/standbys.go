package placement

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/control"
)

// With regions, the placer chooses voters among the home's stores only, and this file adds the standbys. It also moves the votes in
// a switchover, which needs no rule of its own: once the home has changed, every voter is outside it, and repair swaps each with a
// standby that is inside.
//
// A standby that is to leave is removed only after another has caught up, because it may be its region's only copy. That includes
// one on a lost store, which may only be cut off.

// outside reports whether a registered store is outside the home.
func (p *placer) outside(store string) bool {
	s, known := p.stores[store]
	return known && !p.v.Regions.IsHome(s.Locality)
}

func (p *placer) votesOutside(s control.Shard) bool {
	return slices.ContainsFunc(s.Replicas, func(r control.Replica) bool { return p.outside(r.Store) })
}

// awaitsStandby reports whether a standby that is to become a voter is briefly unreachable. The shard then keeps its voters, because
// a replacement would need a snapshot, and moving only some would leave its majority depending on both regions.
func (p *placer) awaitsStandby(s control.Shard) bool {
	return slices.ContainsFunc(s.Standbys, func(r control.Replica) bool {
		return !p.outside(r.Store) && !p.stores[r.Store].Live && !p.lost(r.Store)
	})
}

// promotable returns the standbys of s that may become voters, in addition to all voters but the one on instead.
func (p *placer) promotable(s control.Shard, instead string) []control.Replica {
	return slices.DeleteFunc(slices.Clone(s.Standbys), func(r control.Replica) bool {
		return !slices.Contains(p.usable, r.Store) || !p.apart(s, r.Store, instead)
	})
}

// demote keeps a former voter as a standby if its store is in the standby region.
func (p *placer) demote(s *control.Shard, r control.Replica) {
	if store := p.stores[r.Store]; p.v.Regions.IsStandby(store.Locality) && store.State != control.StoreGone {
		p.addStandby(s, r)
	}
}

func (p *placer) addStandby(s *control.Shard, r control.Replica) {
	s.Standbys = append(s.Standbys, r)
	p.replicas[r.Store]++
}

func (p *placer) removeStandby(s *control.Shard, r control.Replica) {
	if i := slices.Index(s.Standbys, r); i >= 0 {
		s.Standbys = slices.Delete(s.Standbys, i, i+1)
		p.replicas[r.Store]--
	}
}

// hasItsVoters reports whether the group's published voters are the desired ones, so that at most its standbys are changing.
func (p *placer) hasItsVoters(s control.Shard) bool {
	voters := p.v.Actual[s.ID].Voters
	return len(voters) == len(s.Replicas) && !slices.ContainsFunc(voters,
		func(r control.Replica) bool { return !slices.Contains(s.Replicas, r) })
}

// standbysMayChange reports whether this plan may change the standbys of a shard.
func (p *placer) standbysMayChange(s control.Shard) bool {
	return !s.Frozen && !p.changed[s.ID] && p.hasItsVoters(s)
}

// placeStandbys adds and removes the standbys of the shards whose voters are not changing. These changes do not count toward
// MaxChanging, so that they never delay the replacement of a voter.
func (p *placer) placeStandbys(wanted []control.Shard) {
	if !p.v.Regions.IsSet() {
		return
	}
	limit := len(p.changes) + MaxChanging
	for _, s := range wanted {
		if len(p.changes) < limit && p.standbysMayChange(s) {
			next := control.CloneShard(s)
			p.removeUselessStandbys(&next)
			p.addMissingStandbys(&next)
			p.removeSurplusStandbys(&next)
			p.propose(s, next)
		}
	}
	if _, most := standbyRange(p.v.Regions); len(p.changes) == 0 && most == 1 {
		p.rebalanceStandbys(wanted)
	}
}

// removeUselessStandbys removes those that are gone or outside the standby region, except those that are about to be promoted.
func (p *placer) removeUselessStandbys(s *control.Shard) {
	for _, r := range slices.Clone(s.Standbys) {
		store, known := p.stores[r.Store]
		belongs := p.v.Regions.IsStandby(store.Locality) || !p.outside(r.Store) && p.votesOutside(*s)
		if !known || store.State == control.StoreGone || p.replaced[r.Store] || !belongs {
			p.removeStandby(s, r)
		}
	}
}

// lasting returns the replicas that are in the standby region, on stores that are neither lost nor draining.
func (p *placer) lasting(replicas []control.Replica) []control.Replica {
	return slices.DeleteFunc(slices.Clone(replicas), func(r control.Replica) bool {
		store := p.stores[r.Store]
		return !p.v.Regions.IsStandby(store.Locality) || store.State != control.StoreUp || p.lost(r.Store)
	})
}

// addMissingStandbys counts the voters in the standby region too, because they are about to be demoted.
func (p *placer) addMissingStandbys(s *control.Shard) {
	least, _ := standbyRange(p.v.Regions)
	candidates := p.usableStandby
	if slices.ContainsFunc(s.Standbys, func(r control.Replica) bool { return p.lost(r.Store) }) {
		candidates = p.stable(candidates) // after a partition, the first store to return would otherwise replace all the others
	}
	for range least - len(p.lasting(control.AllReplicas(*s))) {
		if to, ok := p.bestStandbyStore(candidates, *s); ok {
			p.addStandby(s, newReplica(s, to))
		} else if r, ok := p.restorableStandby(*s); ok {
			p.addStandby(s, r)
		}
	}
}

// bestStandbyStore is bestOf for a standby. Standbys are spread over zones like voters, which they may become.
func (p *placer) bestStandbyStore(candidates []string, s control.Shard) (string, bool) {
	s.Replicas, s.Standbys = s.Standbys, s.Replicas
	return p.bestOf(candidates, s, "")
}

// restorableStandby is restorable for a standby.
func (p *placer) restorableStandby(s control.Shard) (control.Replica, bool) {
	for _, r := range p.undestroyed(s) {
		if slices.Contains(p.usableStandby, r.Store) && !slices.Contains(control.AllReplicas(s), r) {
			return r, true
		}
	}
	return control.Replica{}, false
}

// removeSurplusStandbys removes the lost and draining standbys that have been replaced, and then those beyond the maximum, starting
// with the unreachable ones and those on the fullest stores.
func (p *placer) removeSurplusStandbys(s *control.Shard) {
	least, most := standbyRange(p.v.Regions)
	lasting := p.lasting(s.Standbys)
	if len(lasting) < least {
		return
	}
	caughtUp := func(r control.Replica) bool { return p.caughtUp(*s, r) }
	for _, r := range slices.Clone(s.Standbys) {
		if p.outside(r.Store) && !slices.Contains(lasting, r) && slices.ContainsFunc(lasting, caughtUp) {
			p.removeStandby(s, r)
		}
	}
	slices.SortStableFunc(lasting, func(a, b control.Replica) int {
		return cmp.Or(
			control.CompareBools(p.stores[a.Store].Live, p.stores[b.Store].Live),
			cmp.Compare(p.replicas[b.Store], p.replicas[a.Store]),
			control.CompareBools(caughtUp(a), caughtUp(b)),
		)
	})
	for ; len(lasting) > most && slices.ContainsFunc(lasting[1:], caughtUp); lasting = lasting[1:] {
		p.removeStandby(s, lasting[0])
	}
}

func (p *placer) caughtUp(s control.Shard, r control.Replica) bool {
	return p.stores[r.Store].Live && slices.Contains(p.v.CaughtUp[s.ID], r.RID)
}

// rebalanceStandbys gives a few shards a second standby, on a store that has at least two fewer than that of their first.
// removeSurplusStandbys completes the move.
func (p *placer) rebalanceStandbys(wanted []control.Shard) {
	if slices.ContainsFunc(wanted, func(s control.Shard) bool { return len(s.Standbys) > 1 }) {
		return
	}
	stable := p.stable(p.usableStandby)
	for _, s := range wanted {
		if len(p.changes) == maxRebalancing || !p.standbysMayChange(s) || len(s.Standbys) == 0 || !p.settled(s) {
			continue
		}
		from, alone := s.Standbys[0].Store, control.CloneShard(s)
		alone.Standbys = nil
		to, ok := p.bestStandbyStore(stable, alone)
		if !ok || !slices.Contains(p.usableStandby, from) || p.replicas[from]-p.replicas[to] < 2 {
			continue
		}
		next := control.CloneShard(s)
		p.addStandby(&next, newReplica(&next, to))
		p.replicas[from]--
		p.propose(s, next)
	}
}

// standbyRange returns how many standbys a shard needs, and how many it may keep.
func standbyRange(r control.Regions) (least, most int) {
	switch {
	case r.Standby == "":
		return 0, 0
	case control.SwitchoverPhaseOf(r) == control.SwitchoverPreparing:
		return control.MaxReplicas, control.MaxReplicas
	case r.Switchover != nil, r.SwitchedMS != 0:
		return 1, control.MaxReplicas
	}
	return 1, 1
}
