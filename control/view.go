package control

import (
	"slices"
	"time"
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

// Shard returns a shard's desired placement.
func (v View) Shard(id uint32) (s Shard, ok bool) {
	if i := slices.IndexFunc(v.Wanted, func(s Shard) bool { return s.ID == id }); i >= 0 {
		return v.Wanted[i], true
	}
	return Shard{}, false
}

// IsComplete reports whether a shard has reached a desired placement of MaxReplicas replicas.
func (v View) IsComplete(id uint32) bool {
	s, ok := v.Shard(id)
	return ok && len(s.Replicas) == MaxReplicas && v.Actual[id].Gen == s.Gen
}

// StoresOf returns the view's stores without the controller's observations.
func StoresOf(v View) (stores []StoreRecord) {
	for _, s := range v.Stores {
		stores = append(stores, s.StoreRecord)
	}
	return stores
}

// CanMove reports whether another store could take over from a shard's desired replica on store.
func (v View) CanMove(s Shard, store string) bool {
	isVoter := HasVoterOn(s, store)
	return slices.ContainsFunc(v.Stores, func(other StoreView) bool {
		switch {
		case isVoter:
			return IsUp(other.StoreRecord) && v.Regions.IsHome(other.Locality) && !HasVoterOn(s, other.UUID)
		case other.UUID == store:
			return other.State == StoreGone || !v.Regions.IsStandby(other.Locality) // it is removed without a replacement
		}
		return IsUp(other.StoreRecord) && v.Regions.IsStandby(other.Locality)
	})
}

// RunningNodes counts the nodes of a region that are live and not draining.
func (v View) RunningNodes(region string) int {
	names := map[string]bool{}
	for _, s := range v.Stores {
		if IsUp(s.StoreRecord) && s.Locality.Region == region {
			names[s.Name] = true
		}
	}
	return len(names)
}

// VotesOutside reports whether any shard or the control plane has a voter outside the home.
func (v View) VotesOutside(members []Member) bool {
	voters, _ := Seats(StoresOf(v), members)
	if len(Outsiders(v.Regions, voters)) > 0 {
		return true
	}
	return slices.ContainsFunc(v.Stores, func(store StoreView) bool {
		return !v.Regions.IsHome(store.Locality) && slices.ContainsFunc(v.Wanted, func(s Shard) bool { return HasVoterOn(s, store.UUID) })
	})
}
