package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/internal/lineage"
	"github.com/carillon-scheduler/carillon/node/control"

	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

const (
	// recheckEvery is how often a restarting node asks its peers again while too few have responded.
	recheckEvery = 100 * time.Millisecond
	// stragglerWait is how long a restarting node waits for the remaining peers when its own vote would complete a majority.
	// They are the ones that can know of writes which the others missed.
	stragglerWait = 2 * time.Second
	// foreignCheckEvery is how often a running node probes the configured peers that are not in its cluster.
	foreignCheckEvery = 5 * time.Second
)

// peerReport is the result of probing one address.
type peerReport struct {
	addr string
	// configured is set if --peers or --join names the address.
	configured bool
	res        *clusterv1.ProbeResponse
	err        error
}

// survey sorts the reports of one round of probes.
type survey struct {
	// own has one report for each other node of this cluster, and foreign those of configured peers in other clusters.
	own, foreign []peerReport
	// silent are the addresses of other nodes that did not respond.
	silent []peerReport
	// twinAt is the address at which another process runs this same store.
	twinAt string
}

func newSurvey(self Ident, selfAddr string, reports []peerReport) survey {
	var s survey
	for _, r := range reports {
		sameStore := func(other peerReport) bool { return other.res.GetStoreUuid() == r.res.GetStoreUuid() }
		switch cluster := r.res.GetClusterId(); {
		case r.err != nil && r.addr != selfAddr:
			s.silent = append(s.silent, r)
		case r.err != nil, r.res.GetBootId() == self.BootID:
		case r.res.GetStoreUuid() == self.StoreUUID:
			s.twinAt = r.addr
		case cluster == self.ClusterID && !slices.ContainsFunc(s.own, sameStore):
			s.own = append(s.own, r)
			s.twinAt = cmp.Or(s.twinAt, r.res.GetAskerRunningAt())
		case cluster != self.ClusterID && cluster != "" && r.configured:
			s.foreign = append(s.foreign, r)
		}
	}
	return s
}

// outnumbered reports whether more peers belong to other clusters than to this one. One stray node does not stop a cluster.
func (s survey) outnumbered() bool { return len(s.foreign) > len(s.own) }

// describeForeign names the peers that belong to other clusters.
func (s survey) describeForeign() string {
	var parts []string
	for _, r := range s.foreign {
		parts = append(parts, fmt.Sprintf("%s at %s belongs to cluster %s", r.res.GetName(), r.addr, r.res.GetClusterId()))
	}
	return strings.Join(parts, ", ")
}

func (s survey) describeSilent() string {
	var parts []string
	for _, r := range s.silent {
		parts = append(parts, fmt.Sprintf("%s does not answer: %v", r.addr, r.err))
	}
	return strings.Join(parts, "; ")
}

// checkWithPeers returns when enough peers have confirmed that this node's data directory is the current one of its store.
// A node that has never been in a cluster has nothing to confirm.
func (n *Node) checkWithPeers(ctx context.Context) error {
	if n.inner == nil || !n.member.Load() {
		return nil
	}
	members, err := control.StoredMembers(n.dir.EtcdDir())
	if err != nil {
		return err
	}
	needed := witnessesNeeded(members, control.MemberName(n.cfg.Name, n.dir.Ident().StoreUUID))
	var enoughSince, logged time.Time
	for {
		began := time.Now()
		s := n.surveyPeers(ctx, n.knownAddrs(members))
		if len(s.own) >= needed && enoughSince.IsZero() {
			enoughSince = began
		}
		if err := n.judge(s); err != nil {
			return err
		}
		switch {
		case len(s.own) > needed, needed == 0:
			return ctx.Err()
		case len(s.silent) == 0 && (len(s.own) == needed || len(members) == 0):
			return nil // without a member of the control plane, the start gate has the last word
		case len(s.own) < needed:
			enoughSince = time.Time{}
			reason := strings.TrimSuffix("a majority of the control plane's members, to confirm that this data directory is current: "+
				s.describeSilent(), ": ")
			n.web.waitFor(reason)
			if time.Since(logged) > waitLogEvery && ctx.Err() == nil {
				n.logger.Info("waiting for other nodes", "for", reason)
				logged = time.Now()
			}
		case time.Since(enoughSince) >= stragglerWait:
			return nil
		}
		if err := pause(ctx, recheckEvery); err != nil {
			return err
		}
	}
}

// witnessesNeeded is how many other nodes must respond. It is never more than the control plane needs to serve anyway.
func witnessesNeeded(members []control.Member, self string) int {
	voters := slices.DeleteFunc(slices.Clone(members), func(m control.Member) bool { return m.Learner })
	// A member's name ends in its store's id. The node's name before that may have changed.
	store := self[strings.LastIndex(self, "-")+1:]
	if slices.ContainsFunc(voters, func(m control.Member) bool { return strings.HasSuffix(m.Name, store) }) {
		return len(voters) / 2
	}
	return 1
}

// configuredAddrs are the addresses in --peers and --join.
func (c *Config) configuredAddrs() []string {
	addrs := slices.Clone(c.Join)
	for _, p := range c.Peers {
		addrs = append(addrs, p.Addr)
	}
	return addrs
}

// knownAddrs are all addresses at which the flags or the data directory expect a node. They include this node's own, where the
// original of a copied directory would respond.
func (n *Node) knownAddrs(members []control.Member) []string {
	addrs := append(n.cfg.configuredAddrs(), n.cfg.clusterAddr())
	for _, s := range n.known {
		addrs = append(addrs, s.Addr)
	}
	for _, p := range peersOf(members) {
		addrs = append(addrs, p.Addr)
	}
	return slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(addrs))), func(addr string) bool { return addr == "" })
}

// surveyPeers probes all addresses at once.
func (n *Node) surveyPeers(ctx context.Context, addrs []string) survey {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	ident, configured := n.dir.Ident(), n.cfg.configuredAddrs()
	reports := make([]peerReport, len(addrs))
	var probes sync.WaitGroup
	for i, addr := range addrs {
		probes.Go(func() {
			res, err := n.inner.ask.Probe(ctx, addr, &clusterv1.ProbeRequest{
				Name: n.cfg.Name, StoreUuid: ident.StoreUUID, PeersHash: peersHash(n.cfg.Peers), Address: n.cfg.clusterAddr(),
			})
			reports[i] = peerReport{addr: addr, configured: slices.Contains(configured, addr), res: res, err: err}
		})
	}
	probes.Wait()
	return newSurvey(ident, n.cfg.clusterAddr(), reports)
}

// judge returns the reason why this node must not start, if the survey shows one.
func (n *Node) judge(s survey) error {
	if s.twinAt != "" {
		return fmt.Errorf("data directory %s is a copy: the same store is running at %s; to move a node, stop it before you copy its "+
			"directory; to add a node, start it with an empty directory and a new --name", n.dir, s.twinAt)
	}
	if s.outnumbered() {
		return fmt.Errorf("data directory %s: %w", n.dir, n.foreignClusterError(s))
	}
	for _, r := range s.own {
		if err := n.compareHistories(r.res); err != nil {
			return fmt.Errorf("data directory %s: %w", n.dir, err)
		}
	}
	return nil
}

// compareHistories checks this store against what a peer remembers of it, and the peer against what this store remembers.
func (n *Node) compareHistories(res *clusterv1.ProbeResponse) error {
	seen, err := lineage.Decode(res.GetAskerRun())
	if err != nil {
		return fmt.Errorf("probe %s: %w", res.GetName(), err)
	}
	if !n.lineage.History().Covers(seen.Last()) {
		return n.refuseAsOlder(fmt.Sprintf("it lacks %s, which node %s has seen", seen.Last(), res.GetName()))
	}
	return n.hearHistory(res.GetStoreUuid(), res.GetHistory())
}

func (n *Node) foreignClusterError(s survey) error {
	return fmt.Errorf("it belongs to cluster %s, but %s; nodes that have run separately cannot be merged: keep the data of one cluster, "+
		"and start the other nodes with empty directories (or correct --peers)", n.dir.Ident().ClusterID, s.describeForeign())
}

// watchForeignPeers finds a second cluster among --peers that was unreachable at the start. It probes nothing while every
// configured peer is a store of this cluster.
func (n *Node) watchForeignPeers(ctx context.Context) error {
	for awaitNext(ctx, foreignCheckEvery) {
		var s survey
		if addrs := n.cfg.configuredAddrs(); len(n.cfg.Peers) > 0 && !n.inner.knowsAll(addrs) {
			s = n.surveyPeers(ctx, n.knownAddrs(nil))
		}
		// A peer that is still starting will refuse to start by itself.
		s.foreign = slices.DeleteFunc(s.foreign, func(r peerReport) bool { return r.res.GetBootId() != "" && len(r.res.GetHistory()) == 0 })
		if s.outnumbered() {
			return n.foreignClusterError(s)
		}
		n.alarms.set("foreign-peer", len(s.foreign) > 0, "nodes in --peers run as another cluster: "+s.describeForeign())
	}
	return nil
}

// Probe tells another node who this one is, and what it knows of that node's store. It is served from the start on.
func (n *Node) Probe(ctx context.Context, req *clusterv1.ProbeRequest) (*clusterv1.ProbeResponse, error) {
	ident := n.dir.Ident()
	res := &clusterv1.ProbeResponse{
		Name: n.cfg.Name, StoreUuid: ident.StoreUUID, PeersHash: peersHash(n.cfg.Peers), Formed: ident.Formed,
		Boot: ident.Boots, BootId: ident.BootID, Version: Version, Address: n.cfg.clusterAddr(),
		History: n.lineage.Announcement(nil, true),
	}
	if n.member.Load() {
		res.ClusterId = ident.ClusterID
	}
	asker := req.GetStoreUuid()
	if addr, ok := n.inner.addr(asker); ok && req.GetAddress() != "" && req.GetAddress() != addr && n.inner.hears(ctx, asker) {
		res.AskerRunningAt = addr
	}
	if seen := n.lineage.Seen(asker); seen.Boot != 0 {
		res.AskerRun = lineage.History{seen}.Encode()
	}
	return res, nil
}
