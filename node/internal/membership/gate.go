package membership

import (
	"fmt"
	"slices"
	"strings"
)

// The start gate decides whether a node with an empty data directory forms a new cluster, joins an existing one, or waits.
// Without it, one wiped disk and one slow restart could form a second cluster and lose acknowledged writes. See
// docs/operations/cluster.md.

// probe is what a peer reports about itself.
type probe struct {
	// ClusterID is empty if the peer does not belong to a cluster yet.
	ClusterID string
	Name      string
	PeersHash string
	Encrypted bool
	// TooOld is the result of refuseOldNode.
	TooOld error
}

// response is the result of probing a peer. Err is set if the peer did not respond.
type response struct {
	Peer  Peer
	Probe probe
	Err   error
}

// decision is the outcome of the start gate. Exactly one of its fields is set.
type decision struct {
	// Form means that the node creates a new cluster.
	Form bool
	// Join lists the peers that belong to the cluster which the node must join.
	Join []Peer
	// Wait lists the reasons why the node cannot start yet.
	Wait []string
	// Refuse is why the node must not start, and tells the operator what to do.
	Refuse error
}

// decide applies the start gate to the node named self, given its --peers and the responses of all the other peers. The node
// joins if any peer is in a cluster. It forms one only if it is the first of --peers and every other peer has confirmed that it
// is in no cluster and has the same list.
func decide(self string, peers []Peer, responses []response) decision {
	var v decision
	clusters := map[string][]string{}
	hash := peersHash(peers)
	for _, a := range responses {
		switch {
		case a.Err != nil:
			v.Wait = append(v.Wait, fmt.Sprintf("%s at %s does not answer: %v", a.Peer.Name, a.Peer.Addr, a.Err))
		case a.Probe.Name != a.Peer.Name:
			return decision{Refuse: fmt.Errorf("peers: the node at %s is %q, not %q; correct --peers", a.Peer.Addr, a.Probe.Name, a.Peer.Name)}
		case a.Probe.ClusterID != "":
			clusters[a.Probe.ClusterID] = append(clusters[a.Probe.ClusterID], a.Peer.Name)
			v.Join = append(v.Join, a.Peer)
		case a.Probe.PeersHash != hash:
			v.Wait = append(v.Wait, fmt.Sprintf("%s at %s was started with different --peers", a.Peer.Name, a.Peer.Addr))
		}
	}
	switch {
	case len(clusters) > 1:
		return decision{Refuse: fmt.Errorf("peers: they belong to different clusters: %s; clusters cannot be merged: "+
			mergeRemedy, describe(clusters))}
	case len(clusters) == 1:
		return decision{Join: v.Join}
	case len(v.Wait) > 0:
		return v
	case len(peers) > 0 && peers[0].Name != self:
		return decision{Wait: []string{fmt.Sprintf("%s, the first of --peers, to form the cluster", peers[0].Name)}}
	}
	return decision{Form: true}
}

func describe(clusters map[string][]string) string {
	var parts []string
	for id, names := range clusters {
		slices.Sort(names)
		parts = append(parts, fmt.Sprintf("%s is %s", strings.Join(names, " and "), id))
	}
	slices.Sort(parts)
	return strings.Join(parts, ", ")
}
