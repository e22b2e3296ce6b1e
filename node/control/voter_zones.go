package control

import (
	"cmp"
	"slices"
)

// etcd's voters are spread over zones one move at a time, and a move never leaves fewer than three:
//
//  1. The node that NextVoter names starts a member as a learner.
//  2. Once it has caught up, and is still the one named, it promotes itself to a fourth voter.
//  3. The controller removes the member that surplusMember names. That node continues as a client of the others.
//
// With regions, the same steps first move the votes that are outside the home. etcd's leader hands over before its vote goes.
//
// Each step follows from the stores and the membership alone, so an interrupted move is finished or undone by whoever
// looks next. A running member is removed only if its node has a locality, because the binaries that predate localities
// exit when their member is removed.

// seat is an etcd member and its store. The store is zero if the member's node has not registered yet.
type seat struct {
	Member
	store StoreRecord
}

// seats matches the members with their stores.
func seats(stores []StoreRecord, members []Member) (voters, learners []seat) {
	for _, m := range members {
		one := seat{Member: m}
		if i := slices.IndexFunc(stores, func(s StoreRecord) bool { return MemberName(s.Name, s.UUID) == m.Name }); i >= 0 {
			one.store = stores[i]
		}
		if m.Learner {
			learners = append(learners, one)
		} else {
			voters = append(voters, one)
		}
	}
	return voters, learners
}

func localities(all []seat) (list []Locality) {
	for _, s := range all {
		list = append(list, s.store.Locality)
	}
	return list
}

func seated(all []seat, store string) bool {
	return slices.ContainsFunc(all, func(s seat) bool { return s.store.UUID == store })
}

func countLive(all []seat) (n int) {
	for _, s := range all {
		if s.store.Live {
			n++
		}
	}
	return n
}

// VoterLocalities returns the locality of each voting member.
func VoterLocalities(stores []StoreRecord, members []Member) []Locality {
	voters, _ := seats(stores, members)
	return localities(voters)
}

// NextVoter returns the store that should become a voter in place of one that shares its zone with another, or "" if
// there is none. There must be exactly three voters, all live, and every node must have a locality. It prefers a store
// that already has a learner, then the zone with the fewest voters, then the first in the list.
func NextVoter(stores []StoreRecord, members []Member) (store string) {
	voters, learners := seats(stores, members)
	zones := localities(voters)
	if len(voters) != Voters || countLive(voters) != Voters || len(Unlocated(stores)) > 0 {
		return ""
	}
	crowded, ok := MajorityZone(zones)
	if !ok {
		return ""
	}
	fewest := Voters
	for _, s := range stores {
		n := countInZone(zones, s.Locality)
		if !s.Live || s.State != StoreUp || seated(voters, s.UUID) || n+1 >= countInZone(zones, crowded) {
			continue
		}
		if seated(learners, s.UUID) {
			return s.UUID
		}
		if n < fewest {
			store, fewest = s.UUID, n
		}
	}
	return store
}

// NextVoter is like the function of that name, but chooses among the home's stores, and first replaces the voters outside the home.
// A switchover moves them only in its last phase.
func (r Regions) NextVoter(stores []StoreRecord, members []Member) (store string) {
	if r.Switchover != nil && r.phase() != SwitchoverMovingControl {
		return ""
	}
	voters, learners := seats(stores, members)
	home := slices.DeleteFunc(slices.Clone(stores), func(s StoreRecord) bool { return !r.IsHome(s.Locality) })
	if len(r.outsiders(voters)) == 0 {
		return NextVoter(home, members)
	}
	candidates := slices.DeleteFunc(home, func(s StoreRecord) bool { return !s.isUp() || seated(voters, s.UUID) })
	if len(voters) != Voters || countLive(voters) != Voters || len(candidates) == 0 {
		return ""
	}
	zones := localities(voters)
	return slices.MinFunc(candidates, func(a, b StoreRecord) int {
		return cmp.Or(
			compareBools(!seated(learners, a.UUID), !seated(learners, b.UUID)),
			cmp.Compare(countInZone(zones, a.Locality), countInZone(zones, b.Locality)),
		)
	}).UUID
}

// isOutside reports whether a member's node is known to be outside the home.
func (r Regions) isOutside(s seat) bool { return s.store.UUID != "" && !r.IsHome(s.store.Locality) }

func (r Regions) outsiders(all []seat) []seat {
	return slices.DeleteFunc(slices.Clone(all), func(s seat) bool { return !r.isOutside(s) })
}

// NextLeader returns the id of the member that etcd's leader should hand over to, or 0. A leader outside the home hands over once
// half of the votes are there.
func (r Regions) NextLeader(stores []StoreRecord, members []Member) uint64 {
	voters, _ := seats(stores, members)
	outside := r.outsiders(voters)
	if 2*len(outside) > len(voters) || !slices.ContainsFunc(outside, func(s seat) bool { return s.Leader }) {
		return 0
	}
	for _, s := range voters {
		if s.store.Live && !r.isOutside(s) {
			return s.ID
		}
	}
	return 0
}

// surplusMember returns the store whose member should be removed to end a move, or "" if there is none. That is one
// voter too many, or a learner that is no longer needed.
func (r Regions) surplusMember(stores []StoreRecord, members []Member) (store string) {
	voters, learners := seats(stores, members)
	if len(voters) > Voters {
		return r.surplusVoter(voters)
	}
	if outside := r.outsiders(learners); len(outside) > 0 {
		return outside[0].store.UUID
	}
	if countLive(voters) < Voters {
		return "" // a learner may be about to fill a vacancy
	}
	next := r.NextVoter(stores, members)
	for _, l := range learners {
		if l.store.Locality.known() && l.store.UUID != next {
			return l.store.UUID
		}
	}
	return ""
}

// surplusVoter prefers a voter that is down, then one outside the home, then one in the zone with the most voters, then
// one that is not etcd's leader, then the newest node. A majority of the remaining voters must be live. It waits for a
// leader outside the home to hand over.
func (r Regions) surplusVoter(voters []seat) (store string) {
	zones := localities(voters)
	removable := slices.DeleteFunc(slices.Clone(voters), func(s seat) bool { return !s.store.Locality.known() && !r.isOutside(s) })
	if len(removable) == 0 {
		return ""
	}
	worst := slices.MaxFunc(removable, func(a, b seat) int {
		return cmp.Or(
			compareBools(!a.store.Live, !b.store.Live),
			compareBools(r.isOutside(a), r.isOutside(b)),
			compareBools(r.isOutside(a) && !a.Leader, r.isOutside(b) && !b.Leader),
			cmp.Compare(countInZone(zones, a.store.Locality), countInZone(zones, b.store.Locality)),
			compareBools(!a.Leader, !b.Leader),
			cmp.Compare(a.store.NodeID, b.store.NodeID),
		)
	})
	rest := slices.DeleteFunc(slices.Clone(voters), func(s seat) bool { return s.ID == worst.ID })
	if countLive(rest) <= len(rest)/2 || worst.Leader && worst.store.Live && r.isOutside(worst) {
		return ""
	}
	return worst.store.UUID
}

// compareBools orders false before true.
func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}
