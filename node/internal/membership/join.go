package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

const (
	// probeEvery is how often a node that cannot start yet asks its peers, probeTimeout how long each may take.
	probeEvery   = 500 * time.Millisecond
	probeTimeout = 2 * time.Second
	// joinTimeout bounds one request to be admitted: etcd may have to settle.
	joinTimeout = 15 * time.Second
	// waitLogEvery is how often a node that waits says so.
	waitLogEvery = 10 * time.Second
)

// admitted is how the node gets its member of etcd: as the first one, or as a joiner.
type admitted struct {
	// form: the node makes a new cluster.
	form bool
	// clusterID and initialCluster are what a member of the cluster has told; without the latter the node runs without a
	// member of its own, and reaches those at the URLs members.
	clusterID, initialCluster string
	members                   []string
}

// passGate asks the peers until the node may start with its empty directory; see decide. It ends with ctx.
func (m *Member) passGate(ctx context.Context) (admitted, error) {
	logged := time.Time{}
	tick := time.NewTicker(probeEvery)
	defer tick.Stop()
	for {
		v := m.askPeers(ctx)
		reasons := v.Wait
		switch {
		case v.Refuse != nil:
			return admitted{}, v.Refuse
		case v.Form:
			return admitted{form: true}, nil
		case len(v.Join) > 0:
			joined, err := m.askToJoin(ctx, v.Join)
			if err == nil {
				return joined, nil
			}
			var refused *joinRefused
			if errors.As(err, &refused) {
				return admitted{}, err
			}
			reasons = []string{err.Error()}
		}
		if text := strings.Join(reasons, "; "); ctx.Err() == nil {
			m.deps.WaitFor(text)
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

// askPeers probes all peers at once and decides by what they answer. With --join whoever answers is a member, or waits too.
func (m *Member) askPeers(ctx context.Context) decision {
	peers := slices.DeleteFunc(slices.Clone(m.cfg.Peers), func(p Peer) bool { return p.Name == m.cfg.Name })
	if len(m.cfg.Join) > 0 {
		peers = m.toJoin()
	}
	responses := make([]response, len(peers))
	group := new(errgroup.Group)
	for i, p := range peers {
		group.Go(func() error {
			responses[i] = m.askPeer(ctx, p)
			return nil
		})
	}
	_ = group.Wait() // an error is an answer
	if len(m.cfg.Join) > 0 {
		return decideJoin(responses)
	}
	return decide(m.cfg.Name, m.cfg.Peers, responses)
}

// toJoin are the nodes that the operator named, and those that this store has known: the named ones may be gone by now.
func (m *Member) toJoin() (peers []Peer) {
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

func (m *Member) askPeer(ctx context.Context, p Peer) response {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	res, err := m.peers.Ask.Probe(ctx, p.Addr, &clusterv1.ProbeRequest{
		Name: m.cfg.Name, StoreUuid: m.dir.Ident().StoreUUID, PeersHash: peersHash(m.cfg.Peers),
	})
	if err != nil {
		return response{Peer: p, Err: err}
	}
	return response{Peer: p, Probe: probe{
		ClusterID: res.GetClusterId(), Name: res.GetName(), StoreUUID: res.GetStoreUuid(), PeersHash: res.GetPeersHash(),
	}}
}

// decideJoin is the gate for a node that was told whom to join: it never forms a cluster.
func decideJoin(responses []response) decision {
	var v decision
	for _, a := range responses {
		switch {
		case a.Err != nil:
			v.Wait = append(v.Wait, fmt.Sprintf("%s does not answer: %v", a.Peer.Addr, a.Err))
		case a.Probe.ClusterID == "":
			v.Wait = append(v.Wait, a.Peer.Addr+" is in no cluster yet")
		default:
			v.Join = append(v.Join, a.Peer)
		}
	}
	if len(v.Join) > 0 {
		v.Wait = nil
	}
	return v
}

// joinRefused is a no that asking again does not change.
type joinRefused struct{ reason string }

func (e *joinRefused) Error() string { return "join cluster: " + e.reason }

// askToJoin asks one member after the other to admit the node.
func (m *Member) askToJoin(ctx context.Context, members []Peer) (admitted, error) {
	var errs []error
	for _, p := range members {
		joined, err := m.askOneToJoin(ctx, p)
		if err == nil {
			return joined, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", p.Addr, err))
	}
	return admitted{}, errors.Join(errs...)
}

func (m *Member) askOneToJoin(ctx context.Context, p Peer) (admitted, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	res, err := m.peers.Ask.Join(ctx, p.Addr, &clusterv1.JoinRequest{
		Name: m.cfg.Name, StoreUuid: m.dir.Ident().StoreUUID, Address: m.cfg.Address,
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
