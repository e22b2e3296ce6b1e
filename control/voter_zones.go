package control

import (
	"cmp"
	"slices"
)

// etcd's voters are spread over zones one move at a time, and a move never leaves fewer than three:
//
//  1. The node that NextVoter names starts a member as a learner.
//  2. Once it has caught up, and is still the one named, it promotes itself to a fourth voter.
//  3. The controller removes the member that SurplusMember names. That node continues as a client of the others.
//
// With regions, the same steps first move the votes that are outside the home. etcd's leader hands over before its vote goes.
//
// Each step follows from the stores and the membership alone, so an interrupted move is finished or undone by whoever
// looks next. A running member is removed only if its node has a locality, because the binaries that predate localities
// exit when their member is removed.

// Seat is an etcd member and its store. The store is zero if the member's node has not registered yet.
type Seat struct {
	Member
	Store StoreRecord
}

// Seats matches the members with their stores.
func Seats(stores []StoreRecord, members []Member) (voters, learners []Seat) {
	for _, m := range members {
		one := Seat{Member: m}
		if i := slices.IndexFunc(stores, func(s StoreRecord) bool { return MemberName(s.Name, s.UUID) == m.Name }); i >= 0 {
			one.Store = stores[i]
		}
		if m.Learner {
			learners = append(learners, one)
		} else {
			voters = append(voters, one)
		}
	}
	return voters, learners
}

func localities(all []Seat) (list []Locality) {
	for _, s := range all {
		list = append(list, s.Store.Locality)
	}
	return list
}

func seated(all []Seat, store string) bool {
	return slices.ContainsFunc(all, func(s Seat) bool { return s.Store.UUID == store })
}

func countLive(all []Seat) (n int) {
	for _, s := range all {
		if s.Store.Live {
			n++
		}
	}
	return n
}

// VoterLocalities returns the locality of each voting member.
func VoterLocalities(stores []StoreRecord, members []Member) []Locality {
	voters, _ := Seats(stores, members)
	return localities(voters)
}

// NextVoter returns the store that should become a voter in place of one that shares its zone with another, or "" if
// there is none. There must be exactly three voters, all live, and every node must have a locality. It prefers a store
// that already has a learner, then the zone with the fewest voters, then the first in the list.
func NextVoter(stores []StoreRecord, members []Member) (store string) {
	voters, learners := Seats(stores, members)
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
	if r.Switchover != nil && SwitchoverPhaseOf(r) != SwitchoverMovingControl {
		return ""
	}
	voters, learners := Seats(stores, members)
	home := slices.DeleteFunc(slices.Clone(stores), func(s StoreRecord) bool { return !r.IsHome(s.Locality) })
	if len(Outsiders(r, voters)) == 0 {
		return NextVoter(home, members)
	}
	candidates := slices.DeleteFunc(home, func(s StoreRecord) bool { return !IsUp(s) || seated(voters, s.UUID) })
	if len(voters) != Voters || countLive(voters) != Voters || len(candidates) == 0 {
		return ""
	}
	zones := localities(voters)
	return slices.MinFunc(candidates, func(a, b StoreRecord) int {
		return cmp.Or(
			CompareBools(!seated(learners, a.UUID), !seated(learners, b.UUID)),
			cmp.Compare(countInZone(zones, a.Locality), countInZone(zones, b.Locality)),
		)
	}).UUID
}

// isOutside reports whether a member's node is known to be outside the home.
func (r Regions) isOutside(s Seat) bool { return s.Store.UUID != "" && !r.IsHome(s.Store.Locality) }

// Outsiders returns the seats whose nodes are known to be outside the home.
func Outsiders(r Regions, all []Seat) []Seat {
	return slices.DeleteFunc(slices.Clone(all), func(s Seat) bool { return !r.isOutside(s) })
}

// NextLeader returns the id of the member that etcd's leader should hand over to, or 0. A leader outside the home hands over once
// half of the votes are there.
func (r Regions) NextLeader(stores []StoreRecord, members []Member) uint64 {
	voters, _ := Seats(stores, members)
	outside := Outsiders(r, voters)
	if 2*len(outside) > len(voters) || !slices.ContainsFunc(outside, func(s Seat) bool { return s.Leader }) {
		return 0
	}
	for _, s := range voters {
		if s.Store.Live && !r.isOutside(s) {
			return s.ID
		}
	}
	return 0
}

// SurplusMember returns the store whose member should be removed to end a move, or "" if there is none. That is one
// voter too many, or a learner that is no longer needed.
func SurplusMember(r Regions, stores []StoreRecord, members []Member) (store string) {
	voters, learners := Seats(stores, members)
	if len(voters) > Voters {
		return r.surplusVoter(voters)
	}
	if outside := Outsiders(r, learners); len(outside) > 0 {
		return outside[0].Store.UUID
	}
	if countLive(voters) < Voters {
		return "" // a learner may be about to fill a vacancy
	}
	next := r.NextVoter(stores, members)
	for _, l := range learners {
		if IsLocated(l.Store.Locality) && l.Store.UUID != next {
			return l.Store.UUID
		}
	}
	return ""
}

// surplusVoter prefers a voter that is down, then one outside the home, then one in the zone with the most voters, then
// one that is not etcd's leader, then the newest node. A majority of the remaining voters must be live. It waits for a
// leader outside the home to hand over.
func (r Regions) surplusVoter(voters []Seat) (store string) {
	zones := localities(voters)
	removable := slices.DeleteFunc(slices.Clone(voters), func(s Seat) bool { return !IsLocated(s.Store.Locality) && !r.isOutside(s) })
	if len(removable) == 0 {
		return ""
	}
	worst := slices.MaxFunc(removable, func(a, b Seat) int {
		return cmp.Or(
			CompareBools(!a.Store.Live, !b.Store.Live),
			CompareBools(r.isOutside(a), r.isOutside(b)),
			CompareBools(r.isOutside(a) && !a.Leader, r.isOutside(b) && !b.Leader),
			cmp.Compare(countInZone(zones, a.Store.Locality), countInZone(zones, b.Store.Locality)),
			CompareBools(!a.Leader, !b.Leader),
			cmp.Compare(a.Store.NodeID, b.Store.NodeID),
		)
	})
	rest := slices.DeleteFunc(slices.Clone(voters), func(s Seat) bool { return s.ID == worst.ID })
	if countLive(rest) <= len(rest)/2 || worst.Leader && worst.Store.Live && r.isOutside(worst) {
		return ""
	}
	return worst.Store.UUID
}

// CompareBools orders false before true.
func CompareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}
