package admin

import (
	"context"
	"slices"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/peer"
	"github.com/carillon-scheduler/carillon/node/replica"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// silentStores returns the peers whose heartbeats have stopped. A peer that only appears so because this process was paused is not
// suspect, and is left out.
func silentStores(peers []peer.PeerStatus) (stores []string) {
	for _, p := range peers {
		if p.Suspect && p.SilentFor >= cluster.SilentAfter {
			stores = append(stores, p.Store)
		}
	}
	return stores
}

// describeNodes adds what this node knows about each node: its store's state, its locality, its replica count, its clock offset,
// and since when it has been unreachable. It also lists gone stores whose replicas have not been replaced yet.
func (st *Status) describeNodes(status *backend.ClusterStatus) {
	if !st.Clustered {
		for i := range status.Nodes {
			status.Nodes[i].State, status.Nodes[i].Replicas = backend.StateUp, len(status.Shards)
			status.Nodes[i].Region, status.Nodes[i].Zone = st.Locality.Region, st.Locality.Zone
			status.Nodes[i].ClockKnown = true
		}
		return
	}
	replicas := st.Placement.ReplicaCounts()
	records := map[string]control.StoreRecord{}
	shown := map[string]bool{}
	for _, s := range status.Nodes {
		shown[s.Store] = true
	}
	for _, s := range st.Peers.Records() {
		records[s.UUID] = s
		if s.State == control.StoreGone && replicas[s.UUID] > 0 && !shown[s.UUID] {
			status.Nodes = append(status.Nodes, backend.NodeStatus{ID: s.NodeID, Name: s.Name, Store: s.UUID, Address: s.Addr})
		}
	}
	for i := range status.Nodes {
		one := &status.Nodes[i]
		one.State, one.Replicas = storeState(records[one.Store].State), replicas[one.Store]
		one.Region, one.Zone = records[one.Store].Locality.Region, records[one.Store].Locality.Zone
		one.ClockKnown = one.Store == st.Local.Store // this node's own offset is zero
	}
	for _, p := range st.Peers.Status() {
		for i := range status.Nodes {
			one := &status.Nodes[i]
			if one.Store != p.Store {
				continue
			}
			one.ClockKnown, one.ClockOffsetMS = p.Clock.Known, p.Clock.ClockOffset.Milliseconds()
			if p.SilentFor >= cluster.SilentAfter {
				one.SilentSinceMS = st.Local.Clock.Now() - p.SilentFor.Milliseconds()
				one.ClockKnown = false
			}
		}
	}
}

// replicaProgress returns the replication progress of each replica of a shard that this node leads.
func (st *Status) replicaProgress(s replica.Status, all []replica.Progress) (list []*clusterv1.ReplicaProgress) {
	if len(all) == 0 {
		return nil
	}
	stores := st.Placement.ReplicaStores(s)
	for _, p := range all {
		list = append(list, &clusterv1.ReplicaProgress{
			Store: stores[p.ReplicaID], ReplicaId: p.ReplicaID, Match: p.Match, Lag: p.Lag, Learner: p.Learner,
			Snapshot: p.Snapshot, Active: p.Active,
		})
	}
	return list
}

// voting returns the replica ids of a shard's voters. During joint consensus, it includes both configurations.
func voting(c replica.Conf) []uint64 {
	ids := slices.Clone(c.Voters)
	for _, id := range c.Outgoing {
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// members returns a shard's replicas as its leader sees them.
func members(s *clusterv1.ShardStatus) (list []backend.ReplicaStatus) {
	for _, p := range s.GetProgress() {
		list = append(list, backend.ReplicaStatus{
			Store: p.GetStore(), Learner: p.GetLearner(), Lag: p.GetLag(), Snapshot: p.GetSnapshot(), Active: p.GetActive(),
		})
	}
	return list
}

// unreportedZoneVersion is the time zone data version of the only release whose nodes do not report theirs.
const unreportedZoneVersion = "2025c"

// ZoneVersionOf returns the version of a node's time zone data, or "" if the node did not respond.
func ZoneVersionOf(s *clusterv1.NodeStatus) string {
	if s.GetZoneVersion() == "" && s.GetStartedMs() != 0 {
		return unreportedZoneVersion
	}
	return s.GetZoneVersion()
}

// HeardByOthers reports whether any peer receives heartbeats from a store. This tells a dead node from one that has only lost its
// link to this node.
func (st *Status) HeardByOthers(ctx context.Context, store string) bool {
	for _, status := range st.AskPeers(ctx, &clusterv1.NodeStatusRequest{}) {
		for _, p := range status.GetPeers() {
			if p.GetStore() == store && p.GetConnected() && p.GetSilentMs() < cluster.SilentAfter.Milliseconds() {
				return true
			}
		}
	}
	return false
}
