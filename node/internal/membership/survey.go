package membership

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/etcdplane"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/lineage"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// recheckEvery is how often a restarting node probes its peers again while too few have responded.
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

// survey classifies the reports of one round of probes.
type survey struct {
	// own has one report for each other node of this cluster, and foreign those of configured peers in other clusters.
	own, foreign []peerReport
	// unreachable has the reports of other nodes' addresses that did not respond.
	unreachable []peerReport
	// duplicateAt is the address at which another process runs this same store.
	duplicateAt string
}

func newSurvey(self datadir.Ident, selfAddr string, reports []peerReport) survey {
	var s survey
	for _, r := range reports {
		sameStore := func(other peerReport) bool { return other.res.GetStoreUuid() == r.res.GetStoreUuid() }
		switch cluster := r.res.GetClusterId(); {
		case r.err != nil && r.addr != selfAddr:
			s.unreachable = append(s.unreachable, r)
		case r.err != nil, r.res.GetBootId() == self.BootID:
		case r.res.GetStoreUuid() == self.StoreUUID:
			s.duplicateAt = r.addr
		case cluster == self.ClusterID && !slices.ContainsFunc(s.own, sameStore):
			s.own = append(s.own, r)
			s.duplicateAt = cmp.Or(s.duplicateAt, r.res.GetAskerRunningAt())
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

func (s survey) describeUnreachable() string {
	var parts []string
	for _, r := range s.unreachable {
		parts = append(parts, fmt.Sprintf("%s does not answer: %v", r.addr, r.err))
	}
	return strings.Join(parts, "; ")
}

// CheckWithPeers returns when enough peers have confirmed that this node's data directory is the current one of its store.
// A node that has never been in a cluster has nothing to confirm, and one that starts detached only asks once.
func (dg *DiskGuard) CheckWithPeers(ctx context.Context, waitFor func(reason string)) error {
	if !dg.cfg.Clustered() || !dg.inCluster.Load() {
		return nil
	}
	if dg.startsDetached {
		return dg.checkSurvey(dg.surveyPeers(ctx, dg.knownAddrs(nil)))
	}
	members, err := etcdplane.StoredMembers(dg.dir.EtcdDir())
	if err != nil {
		return err
	}
	needed := witnessesNeeded(members, control.MemberName(dg.cfg.Name, dg.dir.Ident().StoreUUID))
	var enoughSince, logged time.Time
	for {
		began := time.Now()
		s := dg.surveyPeers(ctx, dg.knownAddrs(members))
		if len(s.own) >= needed && enoughSince.IsZero() {
			enoughSince = began
		}
		if err := dg.checkSurvey(s); err != nil {
			return err
		}
		switch {
		case len(s.own) > needed, needed == 0:
			return ctx.Err()
		case len(s.unreachable) == 0 && (len(s.own) == needed || len(members) == 0):
			return nil // without a member of the control plane, the start gate decides
		case len(s.own) < needed:
			enoughSince = time.Time{}
			reason := strings.TrimSuffix("a majority of the control plane's members, to confirm that this data directory is current: "+
				s.describeUnreachable(), ": ")
			waitFor(reason)
			if time.Since(logged) > waitLogEvery && ctx.Err() == nil {
				dg.logger.Info("waiting for other nodes", "for", reason)
				logged = time.Now()
			}
		case time.Since(enoughSince) >= stragglerWait:
			return nil
		}
		if err := loop.Sleep(ctx, recheckEvery); err != nil {
			return err
		}
	}
}

// witnessesNeeded returns how many other nodes must respond. It is never more than the control plane needs to serve anyway.
func witnessesNeeded(members []control.Member, self string) int {
	voters := slices.DeleteFunc(slices.Clone(members), func(m control.Member) bool { return m.Learner })
	// A member's name ends in its store's id. The node's name before that may have changed.
	store := self[strings.LastIndex(self, "-")+1:]
	if slices.ContainsFunc(voters, func(m control.Member) bool { return strings.HasSuffix(m.Name, store) }) {
		return len(voters) / 2
	}
	return 1
}

// configuredAddrs returns the addresses in --peers and --join.
func (c *Config) configuredAddrs() []string {
	addrs := slices.Clone(c.Join)
	for _, p := range c.Peers {
		addrs = append(addrs, p.Addr)
	}
	return addrs
}

// knownAddrs returns all addresses at which the flags or the data directory expect a node. They include this node's own, where
// the original of a copied directory would respond.
func (dg *DiskGuard) knownAddrs(members []control.Member) []string {
	addrs := append(dg.cfg.configuredAddrs(), dg.cfg.Address)
	for _, s := range dg.known {
		addrs = append(addrs, s.Addr)
	}
	for _, p := range peersOf(members) {
		addrs = append(addrs, p.Addr)
	}
	return slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(addrs))), func(addr string) bool { return addr == "" })
}

// surveyPeers probes all addresses at once.
func (dg *DiskGuard) surveyPeers(ctx context.Context, addrs []string) survey {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	ident, configured := dg.dir.Ident(), dg.cfg.configuredAddrs()
	reports := shard.All(ctx, addrs, func(ctx context.Context, addr string) peerReport {
		res, err := dg.peers.Ask().Probe(ctx, addr, &clusterv1.ProbeRequest{StoreUuid: ident.StoreUUID, Address: dg.cfg.Address})
		return peerReport{addr: addr, configured: slices.Contains(configured, addr), res: res, err: err}
	})
	return newSurvey(ident, dg.cfg.Address, reports)
}

// checkSurvey returns the reason why this node must not start, if the survey shows one.
func (dg *DiskGuard) checkSurvey(s survey) error {
	if s.duplicateAt != "" {
		return fmt.Errorf("data directory %s is a copy: the same store is running at %s; to move a node, stop it before you copy its "+
			"directory; to add a node, start it with an empty directory and a new --name", dg.dir, s.duplicateAt)
	}
	if s.outnumbered() {
		return fmt.Errorf("data directory %s: %w", dg.dir, dg.foreignClusterError(s))
	}
	for _, r := range s.own {
		if err := refuseOldNode(r.res); err != nil {
			return err
		}
	}
	for _, r := range s.own {
		if err := dg.compareHistories(r.res); err != nil {
			return fmt.Errorf("data directory %s: %w", dg.dir, err)
		}
	}
	return nil
}

// compareHistories checks this store against what a peer remembers of it, and the peer against what this store remembers.
func (dg *DiskGuard) compareHistories(res *clusterv1.ProbeResponse) error {
	seen, err := lineage.Decode(res.GetAskerRun())
	if err != nil {
		return fmt.Errorf("probe %s: %w", res.GetName(), err)
	}
	if !dg.lineage.History().Covers(seen.Last()) {
		return dg.refuseAsOlder(fmt.Sprintf("it lacks %s, which node %s has seen", seen.Last(), res.GetName()))
	}
	return dg.recordPeerHistory(res.GetStoreUuid(), res.GetHistory())
}

// mergeRemedy is the advice for nodes that belong to different clusters, each of which may have accepted jobs.
const mergeRemedy = "correct --peers; or, to keep only one cluster, save the jobs of the others with 'carillon jobs export', " +
	"move their directories away, and start their nodes with empty directories"

func (dg *DiskGuard) foreignClusterError(s survey) error {
	return fmt.Errorf("it belongs to cluster %s, but %s; nodes that have run separately cannot be merged: "+mergeRemedy,
		dg.dir.Ident().ClusterID, s.describeForeign())
}

// WatchForeignPeers detects a second cluster among --peers that was unreachable at startup. It raises an alarm, or returns an
// error if more peers belong to other clusters than to this one. It probes nothing while every configured peer is a store of this
// cluster.
func (dg *DiskGuard) WatchForeignPeers(ctx context.Context, alarms *alarm.Board) error {
	for loop.NextTick(ctx, foreignCheckEvery) {
		var s survey
		if addrs := dg.cfg.configuredAddrs(); len(dg.cfg.Peers) > 0 && !dg.peers.KnowsAll(addrs) {
			s = dg.surveyPeers(ctx, dg.knownAddrs(nil))
		}
		// A peer that is still starting will refuse to start by itself.
		s.foreign = slices.DeleteFunc(s.foreign, func(r peerReport) bool { return r.res.GetBootId() != "" && len(r.res.GetHistory()) == 0 })
		if s.outnumbered() {
			return dg.foreignClusterError(s)
		}
		alarms.Set("foreign-peer", len(s.foreign) > 0, "nodes in --peers run as another cluster: "+s.describeForeign())
	}
	return nil
}

// Probe returns this node's identity, and what it knows about the caller's store. It is served even while the node is starting.
func (dg *DiskGuard) Probe(ctx context.Context, req *clusterv1.ProbeRequest) (*clusterv1.ProbeResponse, error) {
	if err := dg.refuseOldCaller(ctx, req.GetStoreUuid(), req.GetAddress()); err != nil {
		return nil, err
	}
	ident := dg.dir.Ident()
	res := &clusterv1.ProbeResponse{
		Name: dg.cfg.Name, StoreUuid: ident.StoreUUID, PeersHash: peersHash(dg.cfg.Peers),
		BootId: ident.BootID, Version: dg.cfg.Version, Address: dg.cfg.Address,
		History: dg.Announcement(nil, true), Encrypted: dg.cfg.Encrypted, Level: supportedLevel(),
	}
	if dg.inCluster.Load() {
		res.ClusterId = ident.ClusterID
	}
	caller := req.GetStoreUuid()
	if addr, ok := dg.peers.Addr(caller); ok && req.GetAddress() != "" && req.GetAddress() != addr && dg.peers.Hears(ctx, caller) {
		res.AskerRunningAt = addr
	}
	if seen := dg.lineage.Seen(caller); seen.Boot != 0 {
		res.AskerRun = lineage.History{seen}.Encode()
	}
	return res, nil
}
