package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// probeEvery is how often a node that cannot start yet probes its peers, and probeTimeout limits each probe.
	probeEvery   = 500 * time.Millisecond
	probeTimeout = 2 * time.Second
	// joinTimeout limits one join request. It is long because etcd may have to wait for its membership to settle.
	joinTimeout = 15 * time.Second
	// waitLogEvery is how often a waiting node logs the reason.
	waitLogEvery = 10 * time.Second
)

// admitted describes how a node that has passed the start gate enters its cluster.
type admitted struct {
	// form is set if the node creates a new cluster. The other fields are then empty.
	form bool
	// clusterID and initialCluster come from the node that admitted this one. If initialCluster is empty, this node runs no etcd
	// member and connects to those at the URLs in members.
	clusterID, initialCluster string
	members                   []string
}

// passGate probes the peers until the node has been admitted or may form a cluster (see decide). It fails if the node is refused
// or ctx ends.
func (m *Member) passGate(ctx context.Context) (admitted, error) {
	logged := time.Time{}
	tick := time.NewTicker(probeEvery)
	defer tick.Stop()
	for {
		v := m.probePeers(ctx)
		reasons := v.Wait
		switch {
		case v.Refuse != nil:
			return admitted{}, v.Refuse
		case v.Form:
			return admitted{form: true}, nil
		case len(v.Join) > 0:
			joined, err := m.requestJoin(ctx, v.Join)
			if err == nil {
				return joined, nil
			}
			var refused *joinRefused
			if errors.As(err, &refused) {
				return admitted{}, refused // the errors of the other members would hide it
			}
			reasons = []string{err.Error()}
		}
		if text := strings.Join(reasons, "; "); ctx.Err() == nil {
			m.deps.WaitFor("the other nodes: " + text)
			if time.Since(logged) > waitLogEvery {
				m.logger.Info("waiting to join or form the cluster", "for", text)
				logged = time.Now()
			}
		}
		select {
		case <-ctx.Done():
			return admitted{}, ctx.Err()
		case <-tick.C:
		}
	}
}

// probePeers probes all peers concurrently and applies the start gate to their responses.
func (m *Member) probePeers(ctx context.Context) decision {
	responses := shard.All(ctx, m.candidates(), m.probePeer)
	for _, r := range responses {
		if r.Probe.TooOld != nil {
			return decision{Refuse: r.Probe.TooOld}
		}
	}
	if err := m.refuseUnencrypted(responses); err != nil {
		return decision{Refuse: err}
	}
	if len(m.cfg.Join) > 0 {
		return decideJoin(responses)
	}
	v := decide(m.cfg.Name, m.cfg.Peers, responses)
	if u := m.cfg.Unregistered; u.Exists() && u.FirstNode != m.cfg.Name && v.Refuse == nil && len(v.Join) == 0 {
		v = decision{Wait: append([]string{u.FirstNode + ", the first node of the restore plan, to start"}, v.Wait...)}
	}
	if later := m.laterNodes(); v.Refuse == nil && !v.Form && len(later) > 0 {
		return decision{Join: append(v.Join, later...)}
	}
	return v
}

// laterNodes returns the nodes that this store has recorded and --peers does not list. The control plane's members may have moved
// to them, so a restarting node must be able to return through them when no node in --peers can admit it.
func (m *Member) laterNodes() (later []Peer) {
	for _, s := range m.guard.known {
		listed := slices.ContainsFunc(m.cfg.Peers, func(p Peer) bool { return p.Name == s.Name || p.Addr == s.Addr })
		if !listed && s.UUID != m.dir.Ident().StoreUUID {
			later = append(later, Peer{Name: s.Name, Addr: s.Addr})
		}
	}
	return later
}

// candidates returns the other nodes in --peers. With --join, it returns the nodes in that flag and those that this store has recorded,
// because the former may no longer exist.
func (m *Member) candidates() (peers []Peer) {
	if len(m.cfg.Join) == 0 {
		return slices.DeleteFunc(slices.Clone(m.cfg.Peers), func(p Peer) bool { return p.Name == m.cfg.Name })
	}
	addrs := slices.Clone(m.cfg.Join)
	for _, s := range m.guard.known {
		addrs = append(addrs, s.Addr)
	}
	slices.Sort(addrs)
	for _, addr := range slices.Compact(addrs) {
		if addr != m.cfg.Address {
			peers = append(peers, Peer{Addr: addr})
		}
	}
	return peers
}

func (m *Member) probePeer(ctx context.Context, p Peer) response {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	res, err := m.peers.Ask().Probe(ctx, p.Addr, &clusterv1.ProbeRequest{StoreUuid: m.dir.Ident().StoreUUID})
	if err != nil {
		return response{Peer: p, Err: err}
	}
	return response{Peer: p, Probe: probe{
		ClusterID: res.GetClusterId(), Name: res.GetName(), PeersHash: res.GetPeersHash(),
		Encrypted: res.GetEncrypted(), TooOld: refuseOldNode(res),
	}}
}

// decideJoin is the start gate for a node started with --join. Such a node never forms a cluster.
func decideJoin(responses []response) decision {
	var v decision
	for _, a := range responses {
		switch {
		case a.Err != nil:
			v.Wait = append(v.Wait, fmt.Sprintf("%s does not answer: %v", a.Peer.Addr, a.Err))
		case a.Probe.ClusterID == "":
			v.Wait = append(v.Wait, a.Peer.Addr+" is not in a cluster yet")
		default:
			v.Join = append(v.Join, a.Peer)
		}
	}
	if len(v.Join) > 0 {
		v.Wait = nil
	}
	return v
}

// joinRefused is a permanent refusal of a join request: retrying does not help.
type joinRefused struct{ reason string }

func (e *joinRefused) Error() string { return "join cluster: " + e.reason }

// requestJoin sends a join request to each of the members in turn, until one admits this node.
func (m *Member) requestJoin(ctx context.Context, members []Peer) (admitted, error) {
	var errs []error
	for _, p := range members {
		joined, err := m.requestJoinFrom(ctx, p)
		if err == nil {
			return joined, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", p.Addr, err))
	}
	return admitted{}, errors.Join(errs...)
}

func (m *Member) requestJoinFrom(ctx context.Context, p Peer) (admitted, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	res, err := m.peers.Ask().Join(ctx, p.Addr, &clusterv1.JoinRequest{
		Name: m.cfg.Name, StoreUuid: m.dir.Ident().StoreUUID, Address: m.cfg.Address, ShardOrigin: m.cfg.Unregistered.Origin,
	})
	switch {
	case err != nil:
		return admitted{}, err
	case res.GetBusy():
		return admitted{}, errors.New(res.GetReason())
	case res.GetReason() != "":
		return admitted{}, &joinRefused{res.GetReason()}
	}
	joined := admitted{clusterID: res.GetClusterId(), initialCluster: res.GetInitialCluster()}
	for _, one := range res.GetMembers() {
		joined.members = append(joined.members, one.GetPeerUrl())
	}
	return joined, nil
}

const peerScheme = "https://"

func peerURL(addr string) string { return peerScheme + addr }
