package node

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/base/spans"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/membership"
	"github.com/carillon-scheduler/carillon/node/internal/web"
	"github.com/carillon-scheduler/carillon/node/peer"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

// A start has three steps. bind checks the data directory by itself, the disk guard compares it with what other nodes know, and only
// then does open write to it. A refusal in the first two steps therefore leaves the data unchanged.

// bind takes the port and locks the data directory.
func (n *Node) bind() (err error) {
	if err := n.loadIdentityFiles(); err != nil {
		return err
	}
	if err := n.loadTLS(); err != nil {
		return err
	}
	if n.cfg.Listener != nil {
		n.web = web.New(n.cfg.Listener, n.logger)
	} else if n.web, err = web.Listen(n.cfg.Listen, n.logger); err != nil {
		return err
	}
	if n.cfg.PprofListen != "" {
		if n.profiles, err = web.ListenForProfiles(n.cfg.PprofListen, n.logger); err != nil {
			return err
		}
	}
	if n.tls.enabled() {
		n.web.UseTLS(n.tls.certificates, n.cfg.Insecure)
	}
	if err := n.openDir(); err != nil {
		return err
	}
	if err := n.prepareMembership(); err != nil {
		return err
	}
	if err := n.prepareFailover(); err != nil {
		return err
	}
	connections, err := web.MaxConnections()
	if err != nil {
		return err
	}
	if !n.cfg.clustered() {
		n.web.Limit(n.web.Listener(), connections)
		return nil
	}
	secrets, err := n.secrets.cluster()
	if err != nil {
		return err
	}
	served, waiting := web.SplitConnections(connections)
	n.network, err = cluster.OpenNetwork(cluster.NetworkConfig{
		Listener: n.web.Listener(), MaxWaiting: waiting, PublicTLS: n.tls.enabled(), SnapshotRateBytes: n.cfg.snapshotRateBytes(),
		Secrets: secrets, Store: n.local.Store, Boot: n.dir.Ident().Boots,
		Local: n.local, Peers: n.peers, Member: n.peerCalls, Disk: n.disk, Logger: n.logger, Tracer: spans.Tracer(n.cfg.TracerProvider),
		Failover: n.failover.participant.Last(), OnMismatch: n.failover.participant.PeerDiffers,
	})
	if err != nil {
		return err
	}
	n.network.Mount(n.failover.participant.Handler())
	n.web.Limit(n.network.Public(), served)
	return nil
}

// prepareMembership creates the parts that respond to peers while this node is still starting.
func (n *Node) prepareMembership() (err error) {
	n.local.Store = n.dir.Ident().StoreUUID
	n.peers = cluster.NewPeers(n.local.Store, n.lineage)
	n.disk, err = membership.NewDiskGuard(membership.Config{
		Peers: slices.Clone(n.cfg.Peers), Name: n.cfg.Name, Address: n.address(), Join: n.cfg.Join, EtcdSocket: n.cfg.EtcdSocket,
		Shards: n.cfg.Shards, AutoSplit: n.cfg.AutoSplit, Unregistered: n.unregistered,
		Encrypted: n.keys.Enabled(), AllowUnencrypted: n.cfg.Security.AllowUnencrypted,
		Regions:     control.Regions{Home: n.cfg.HomeRegion, Standby: n.cfg.StandbyRegion},
		MayLackHome: n.controlCopy.MayLackHome(n.cfg.locality().Region),
		InMemory:    n.cfg.InMemory, Version: Version, Remedy: n.cfg.remedy(), Locality: n.cfg.locality(),
	}, n.dir, n.lineage, n.known, n.peers, n.logger)
	if err != nil {
		return err
	}
	api := &peerAPI{disk: n.disk, live: n.live, self: n.describeSelf}
	n.member = membership.NewMember(n.disk, membership.Deps{
		Local: n.local, Work: n.work, WaitFor: n.web.WaitFor, EtcdFailed: n.etcdFailed, Alive: api.alive, HeardByOthers: api.heardByOthers,
		ServeEtcd: func(h http.Handler) { n.network.ServeEtcd(h) },
		TLSFiles:  func() control.TLSFiles { return n.network.TLSFiles() },
		Dial:      n.dialMember,
	})
	api.member, n.peerCalls = n.member, api
	return nil
}

// dialMember connects etcd to another member. Even a node without peers may be asked to: after a rescue, etcd dials its former members
// until it has replayed their removal.
func (n *Node) dialMember(ctx context.Context, addr string) (net.Conn, error) {
	if !n.cfg.clustered() {
		return nil, fmt.Errorf("dial %s: this node has no peers", addr)
	}
	return n.network.Mesh.Dial(ctx, addr)
}

// open brings up the control plane and the store, and assembles the services. Until it returns, callers are told to wait.
func (n *Node) open(ctx context.Context) (*services, error) {
	if n.tls.enabled() {
		n.work.Start("TLS files", n.tls.certificates.Watch)
	}
	stopOffering, err := n.offerFailover(ctx)
	if err != nil {
		return nil, err
	}
	defer stopOffering()
	if n.failover.participant.IsFenced() {
		return nil, n.runFenced(ctx)
	}
	if err := n.disk.CheckWithPeers(ctx, n.web.WaitFor); err != nil {
		return nil, err
	}
	if err := n.member.CheckEncryption(ctx); err != nil {
		return nil, err
	}
	if err := n.commitStart(); err != nil {
		return nil, err
	}
	opening, openCtx := errgroup.WithContext(ctx)
	opening.Go(func() error { return n.member.OpenControl(openCtx) })
	opening.Go(n.openStore)
	if err := opening.Wait(); err != nil {
		return nil, err
	}
	if err := datadir.RecordRun(n.dir, n.lineage, n.local.Engine); err != nil {
		return nil, err
	}
	plane, err := n.member.OpenPlane()
	if err != nil {
		return nil, err
	}
	if err := n.member.Enter(ctx); err != nil {
		return nil, err
	}
	n.logIgnoredShardCount()
	if err := n.openIdentity(ctx, plane); err != nil {
		return nil, err
	}
	if err := n.dir.MarkFormed(); err != nil {
		return nil, err
	}
	s, err := n.assemble(ctx, plane)
	if err != nil {
		return nil, err
	}
	n.recordNewCluster(ctx, s)
	return s, nil
}

// logIgnoredShardCount reports a configured number of shards that is neither the cluster's first nor its current one. A node that
// is configured for automatic splits expects no particular number.
func (n *Node) logIgnoredShardCount() {
	m := n.local.Map.Current()
	if n.cfg.AutoSplit || n.cfg.Shards == len(m.First().Shards()) || n.cfg.Shards == len(m.Shards()) {
		return
	}
	n.logger.Info("only a split changes the number of shards after the first start; --shards is ignored",
		"shards", len(m.Shards()), "asked", n.cfg.Shards)
}

// commitStart makes the first changes of a start to the data directory.
func (n *Node) commitStart() error {
	if n.cfg.InMemory {
		return nil
	}
	if err := n.dir.CountStart(); err != nil {
		return err
	}
	// Earlier releases kept the node's key here, which made every copy of the directory a credential of the cluster.
	if err := peer.RemoveTLSFiles(n.dir.TLSDir()); err != nil {
		return err
	}
	return n.dir.RemoveAddress()
}

// etcdFailed ends the process where etcd cannot continue. It must not return, and etcd cannot be stopped gracefully from there.
func (n *Node) etcdFailed(err error) {
	if refusal := n.disk.RefuseIfRolledBack(err); refusal != nil {
		n.terminator.Refused(fmt.Errorf("data directory %s: %w", n.dir, refusal))
	}
	n.terminator.StorageFailed(err)
}

// address is where this node is reached.
func (n *Node) address() string {
	if n.cfg.clustered() {
		return n.cfg.clusterAddr()
	}
	return n.cfg.advertised(n.web.Listener().Addr().String())
}

// describeSelf returns the part of this node's status that is known during its start.
func (n *Node) describeSelf() *clusterv1.NodeStatus {
	return &clusterv1.NodeStatus{
		Id: n.member.NodeID(), Name: n.cfg.Name, Store: n.local.Store, Address: n.address(), Version: Version,
		StartedMs: n.started.UnixMilli(), ZoneVersion: n.zones.Version(),
	}
}
