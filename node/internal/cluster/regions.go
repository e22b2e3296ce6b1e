package cluster

import (
	"slices"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/peer"
)

// SetRegions records the cluster's regions and the one that this node is in.
func (ps *Peers) SetRegions(r control.Regions, own string) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.regions, ps.ownRegion = r, own
}

// regionOf returns the regions and that of a store, which may be this node's. The latter is "" if it is unknown or if the cluster
// has no regions.
func (ps *Peers) regionOf(store string) (control.Regions, string) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	switch {
	case ps.regions.Home == "":
		return ps.regions, ""
	case store == ps.self:
		return ps.regions, ps.ownRegion
	}
	return ps.regions, ps.stores[store].Locality.Region
}

func (ps *Peers) hasRegions() bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.regions.IsSet()
}

// IsFar reports whether the cluster has regions and a store is in another one than this node.
func (ps *Peers) IsFar(store string) bool {
	_, own := ps.regionOf(ps.self)
	_, region := ps.regionOf(store)
	return region != "" && region != own
}

// IsOutsideHome reports whether the cluster has regions and a store is not in the home. Its learners are then standbys.
func (ps *Peers) IsOutsideHome(store string) bool {
	r, region := ps.regionOf(store)
	return region != "" && region != r.Home
}

// IsStandby reports whether a store's region rules out that it votes or leads, so that nothing should wait for it or count it
// toward a majority. That is true of no store while a switchover moves the votes.
func (ps *Peers) IsStandby(store string) bool {
	r, region := ps.regionOf(store)
	return region != "" && region != r.Home && (r.Switchover == nil || r.Switchover.Phase == control.SwitchoverPreparing)
}

// HomeStatus is Status without the standbys.
func (ps *Peers) HomeStatus() []peer.PeerStatus {
	return slices.DeleteFunc(slices.Clone(ps.Status()), func(p peer.PeerStatus) bool { return ps.IsStandby(p.Store) })
}

// HomeOthers is Others without the standbys.
func (ps *Peers) HomeOthers() []string { return slices.DeleteFunc(ps.Others(), ps.IsStandby) }
