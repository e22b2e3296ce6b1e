package admin

import (
	"context"
	"slices"

	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/peer"
	"github.com/carillon-scheduler/carillon/node/replica"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/rpc"
)

// silentStores are the peers whose heartbeats have stopped. A peer that only seems silent because this process was paused is not
// suspect, and so is not among them.
func silentStores(peers []peer.PeerStatus) (stores []string) {
	for _, p := range peers {
		if p.Suspect && p.SilentFor >= cluster.SilentAfter {
			stores = append(stores, p.Store)
		}
	}
	return stores
}

// describeNodes adds to a status what this node knows of the others: what is wanted of their stores, how their clocks are,
// who is silent, and lost stores that have not been replaced yet.
func (st *Status) describeNodes(status *rpc.ClusterStatus) {
	if !st.Clustered {
		for i := range status.Nodes {
			status.Nodes[i].State, status.Nodes[i].Replicas = rpc.StateUp, len(status.Shards)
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
			status.Nodes = append(status.Nodes, rpc.NodeStatus{ID: s.NodeID, Name: s.Name, Store: s.UUID, Address: s.Addr})
		}
	}
	for i := range status.Nodes {
		one := &status.Nodes[i]
		one.State, one.Replicas = storeState(records[one.Store].State), replicas[one.Store]
		one.ClockKnown = one.Store == st.Local.Store // its offset from itself is none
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

// replicaProgress is what this node knows of the replicas of a group that it leads.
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

// voting are the ids of a group's voters: of both configurations while one follows on another, since both have a say then.
func voting(c replica.Conf) []uint64 {
	ids := slices.Clone(c.Voters)
	for _, id := range c.Outgoing {
		if !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	return ids
}

// members are a shard's replicas as its leader sees them.
func members(s *clusterv1.ShardStatus) (list []rpc.ReplicaStatus) {
	for _, p := range s.GetProgress() {
		list = append(list, rpc.ReplicaStatus{
			Store: p.GetStore(), Learner: p.GetLearner(), Lag: p.GetLag(), Snapshot: p.GetSnapshot(), Active: p.GetActive(),
		})
	}
	return list
}

// unreportedZoneVersion is built into the only release whose nodes do not report their version.
const unreportedZoneVersion = "2025c"

// ZoneVersionOf is the version of a node's time zone data, or empty if the node did not respond.
func ZoneVersionOf(s *clusterv1.NodeStatus) string {
	if s.GetZoneVersion() == "" && s.GetStartedMs() != 0 {
		return unreportedZoneVersion
	}
	return s.GetZoneVersion()
}

// HeardByOthers asks the peers whether they receive heartbeats from a store. Only its link to this node may be cut.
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
