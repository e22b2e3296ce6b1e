// Package membership decides which cluster a node belongs to, and whether its disk may take part in it.
//
// A DiskGuard compares the data directory with what the peers remember of it before anything is written. A Member then starts or
// finds the control plane, forms or joins a cluster through the start gate, registers the store, and admits other nodes later.
// Package node calls both at startup. docs/operations/cluster.md describes the rules.
package membership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/etcdplane"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

// Config is the part of a node's configuration that decides which cluster it belongs to.
type Config struct {
	Name string
	// Address is where other nodes, or the callers of a single node, reach this one.
	Address string
	Peers   []Peer
	Join    []string
	// Locality is recorded in the control plane at every start.
	Locality control.Locality
	// Regions names the home and the standby region of a new cluster.
	Regions control.Regions
	// Shards is the number of shards of a new cluster, and AutoSplit is whether they split automatically.
	Shards     int
	AutoSplit  bool
	EtcdSocket string
	InMemory   bool
	// Encrypted is whether the data directory is encrypted. AllowUnencrypted lets a new one that is not join nodes whose directories are.
	Encrypted, AllowUnencrypted bool
	// Unregistered describes the shards that the store brings into its cluster at this start.
	Unregistered hosted.Unregistered
	// MayLackHome is set if the store has a copy of the control plane, and must be able to start while the home region is unreachable.
	MayLackHome bool
	// Version is the version of the binary. Remedy tells the operator how to replace an unusable data directory.
	Version, Remedy string
}

// Clustered reports whether the node is configured to have peers.
func (c *Config) Clustered() bool { return len(c.Peers) > 0 || len(c.Join) > 0 }

// Deps is what a Member needs from the rest of the node.
type Deps struct {
	// Local must have its Engine before Enter, which sets its Map if the store has none yet.
	Local *hosted.Shards
	// Work runs the member's goroutines.
	Work *loop.Group
	// WaitFor reports what the start is waiting for.
	WaitFor func(reason string)
	// ServeEtcd sets or removes the handler of etcd's peer protocol. It is not called for a single node.
	ServeEtcd func(http.Handler)
	// TLSFiles returns the credentials with which etcd connects to other nodes. It is not called for a single node.
	TLSFiles func() control.TLSFiles
	// Dial makes those connections.
	Dial etcdplane.DialFunc
	// EtcdFailed ends the process.
	EtcdFailed func(error)
	// Alive returns when the replica loop has made progress, or at once if it has not started.
	Alive func(context.Context) error
	// HeardByOthers asks the peers whether they receive heartbeats from a store.
	HeardByOthers func(ctx context.Context, store string) bool
}

// Member manages this node's part in the control plane. The first three nodes of a cluster each run an etcd member. The others
// are etcd clients, and one of them starts a member when another is removed or the voters need to be spread over zones. With
// regions, only the home's nodes start members.
//
// A starting node calls OpenControl, OpenPlane and Enter in that order, and calls Close after the member's goroutines have ended.
// The other methods are safe for concurrent use.
type Member struct {
	cfg    Config
	deps   Deps
	guard  *DiskGuard
	dir    *datadir.Dir
	peers  *cluster.Peers
	logger *slog.Logger

	// etcd is nil while this node has no member, and remote then reaches the other members. A remote that is no longer needed is
	// closed but stays in place, so that a caller who has just seen no member gets an error instead of nil.
	etcd   atomic.Pointer[etcdplane.Server]
	remote atomic.Pointer[etcdplane.Remote]
	// etcdPlane is plane, unless the node is in memory.
	plane      control.Plane
	etcdPlane  *etcdplane.Etcd
	nodeID     atomic.Uint64
	registered atomic.Bool
	// regions is nil until the record has been read.
	regions atomic.Pointer[control.Regions]
}

// NewMember returns a Member that shares the configuration and data directory of guard. It starts no goroutines.
func NewMember(guard *DiskGuard, deps Deps) *Member {
	return &Member{cfg: guard.cfg, deps: deps, guard: guard, dir: guard.dir, peers: guard.peers, logger: guard.logger}
}

// OpenPlane returns the client of the control plane that OpenControl has found.
func (m *Member) OpenPlane() (_ control.Plane, err error) {
	if m.cfg.InMemory {
		m.plane = control.NewMemory().Plane()
		return m.plane, nil
	}
	m.etcdPlane, err = etcdplane.NewEtcd(etcdplane.EtcdConfig{Server: m.etcd.Load(), Remote: m.remote.Load(), Logger: m.logger})
	if err != nil {
		return nil, err
	}
	m.plane = m.etcdPlane
	return m.plane, nil
}

// NodeID returns the number that the control plane gave this node, or 0 before it has registered.
func (m *Member) NodeID() uint64 { return m.nodeID.Load() }

// Role reports whether this node is a voter or a learner of the control plane. It is neither if it has no member.
func (m *Member) Role() (voter, learner bool) {
	if etcd := m.etcd.Load(); etcd != nil {
		for _, one := range etcd.LocalMembers() {
			if one.ID == etcd.MemberID() {
				return !one.Learner, one.Learner
			}
		}
	}
	return false, false
}

// LocalMembers returns the control plane's members as this node's own member knows them, or nil if it has none.
func (m *Member) LocalMembers() []control.Member {
	if etcd := m.etcd.Load(); etcd != nil {
		return etcd.LocalMembers()
	}
	return nil
}

// YieldLeadership moves etcd's leadership to a voter on one of the given stores, if this node has it.
func (m *Member) YieldLeadership(ctx context.Context, to []string) {
	etcd := m.etcd.Load()
	if etcd == nil {
		return
	}
	members := etcd.LocalMembers()
	if !slices.ContainsFunc(members, func(one control.Member) bool { return one.Leader && one.ID == etcd.MemberID() }) {
		return
	}
	for _, store := range to {
		name := control.MemberName(m.peers.Name(store), store)
		i := slices.IndexFunc(members, func(one control.Member) bool { return one.Name == name && !one.Learner })
		if i < 0 {
			continue
		}
		if err := etcd.HandOver(ctx, members[i].ID); err != nil {
			m.logger.Debug("the control plane's leader has not moved to a faster node", "error", err)
		} else {
			m.logger.Info("the control plane's leader has moved to a faster node", "to", store)
		}
		return
	}
}

// Close stops the etcd member and disconnects from the others. It may be called again.
func (m *Member) Close() {
	if remote := m.remote.Swap(nil); remote != nil {
		remote.Close()
	}
	m.StopEtcd()
}

// StopEtcd stops the etcd member, if there is one. It may be called again.
func (m *Member) StopEtcd() {
	if etcd := m.etcd.Load(); etcd != nil {
		etcd.Close()
	}
}

// joinAttempts is how many times a node requests to join before it gives up. It allows one attempt for each other node that may
// be joining at the same time, plus a margin.
const joinAttempts = 20

// OpenControl starts this node's etcd member and returns when it can serve. If the cluster already has enough members, it
// connects to those instead.
func (m *Member) OpenControl(ctx context.Context) error {
	if m.cfg.InMemory {
		m.guard.inCluster.Store(true)
		return nil
	}
	if m.guard.startsDetached {
		return m.openDetached()
	}
	cfg := m.memberConfig()
	if !m.cfg.Clustered() {
		etcd, err := etcdplane.OpenServer(ctx, cfg)
		if err != nil {
			return err
		}
		if err := m.runMember(ctx, etcd); err != nil {
			return err
		}
		m.deps.Work.Start("etcd", etcd.Run)
		return nil
	}
	for {
		etcd, err := m.openMember(ctx, cfg)
		switch {
		case err != nil:
			return err
		case etcd == nil:
			m.guard.inCluster.Store(true)
			return nil
		}
		if err := m.runMember(ctx, etcd); !errors.Is(err, control.ErrRemoved) {
			return err
		}
		m.logger.Warn("this node's member of the control plane was removed while the node was away; requesting to join again")
		if err := m.dropMember(etcd); err != nil {
			return err
		}
	}
}

// dropMember stops an etcd member that was removed from its cluster, and moves its data aside so that a new one can start.
func (m *Member) dropMember(etcd *etcdplane.Server) error {
	m.deps.ServeEtcd(nil)
	m.etcd.Store(nil)
	etcd.Close()
	return etcdplane.SetAside(m.dir.EtcdDir())
}

func (m *Member) memberConfig() etcdplane.ServerConfig {
	ident := m.dir.Ident()
	cfg := etcdplane.ServerConfig{
		Dir: m.dir.EtcdDir(), Name: control.MemberName(m.cfg.Name, ident.StoreUUID), Token: ident.ClusterID,
		ClientSocket: m.cfg.EtcdSocket, Dial: m.deps.Dial, OnFatal: m.deps.EtcdFailed, Logger: m.logger,
	}
	if m.cfg.Clustered() {
		cfg.PeerURL, cfg.TLS = peerURL(m.cfg.Address), m.deps.TLSFiles()
	}
	return cfg
}

// runMember makes a started etcd server this node's member, and returns when it can serve.
func (m *Member) runMember(ctx context.Context, etcd *etcdplane.Server) error {
	m.etcd.Store(etcd)
	if m.cfg.Clustered() {
		m.deps.ServeEtcd(etcd.PeerHandler())
		m.deps.WaitFor("a majority of the control plane's members")
	}
	if err := m.awaitMember(ctx, etcd); err != nil {
		return err
	}
	m.guard.inCluster.Store(true)
	return nil
}

// openMember starts the etcd member of a node with peers. It returns nil if the cluster already has enough members; m.remote is
// then connected to them.
//
// The member list that a joining node receives is out of date if another node joins in the meantime. etcd then refuses to start
// before it has stored anything, and openMember requests to join again.
func (m *Member) openMember(ctx context.Context, cfg etcdplane.ServerConfig) (*etcdplane.Server, error) {
	for attempt := 1; ; attempt++ {
		if err := m.admit(ctx, &cfg); err != nil || m.remote.Load() != nil {
			return nil, err
		}
		server, err := etcdplane.OpenServer(ctx, cfg)
		if err == nil {
			return server, nil
		}
		holds, holdsErr := etcdplane.HoldsMember(cfg.Dir)
		if holdsErr != nil || holds || cfg.InitialCluster == "" || attempt == joinAttempts {
			return nil, errors.Join(err, holdsErr)
		}
		m.logger.Debug("member not started, asking to join again", "error", err)
		if err := loop.Sleep(ctx, probeEvery); err != nil {
			return nil, err
		}
	}
}

// admit takes the node through the start gate unless it already has a stored etcd member. If the node joins a cluster, admit
// updates cfg, and sets m.remote if the node is not to run a member.
func (m *Member) admit(ctx context.Context, cfg *etcdplane.ServerConfig) error {
	holds, err := etcdplane.HoldsMember(cfg.Dir)
	if err != nil || holds {
		return err
	}
	joined, err := m.passGate(ctx)
	if err == nil && joined.form && m.dir.Ident().Formed {
		return fmt.Errorf("form cluster: the store in %s has shards of cluster %s, but no peer knows of it and its control plane's data is gone; "+
			"keep this directory, which may be their only copy, and start a node that has that data; if none has, restore a backup into "+
			"new directories", m.dir, m.dir.Ident().ClusterID)
	}
	if err != nil || joined.form {
		return err
	}
	if err := m.dir.Adopt(joined.clusterID); err != nil {
		return err
	}
	m.logger.Info("admitted to the cluster", "cluster", joined.clusterID, "member", joined.initialCluster != "")
	cfg.Token, cfg.InitialCluster = joined.clusterID, joined.initialCluster
	if joined.initialCluster != "" {
		return nil
	}
	remote, err := etcdplane.OpenRemote(etcdplane.RemoteConfig{Endpoints: joined.members, TLS: cfg.TLS, Dial: cfg.Dial, Logger: m.logger})
	m.remote.Store(remote)
	return err
}

// Members returns a client for etcd's membership API. It uses this node's own member if there is one.
func (m *Member) Members() control.Membership {
	if etcd := m.etcd.Load(); etcd != nil {
		return etcd
	}
	return m.remote.Load()
}

// awaitMember returns when this node's member can serve. While it waits, it looks for members that have moved or been replaced.
func (m *Member) awaitMember(ctx context.Context, etcd *etcdplane.Server) error {
	if !m.cfg.Clustered() {
		return etcd.Ready(ctx)
	}
	ctx, stop := context.WithCancelCause(ctx)
	var search sync.WaitGroup
	defer search.Wait()
	defer stop(nil)
	search.Go(func() { m.findMovedMembers(ctx, etcd) })
	search.Go(func() { stop(m.watchRemoval(ctx, etcd)) })
	err := etcd.Ready(ctx)
	if cause := context.Cause(ctx); errors.Is(cause, control.ErrRemoved) {
		return cause
	}
	return err
}

// findMovedMembers probes the configured and the recorded addresses until ctx ends, and tells etcd where each node of this
// cluster responds. Nodes are recognised by their stores, not by their names or positions in --peers.
func (m *Member) findMovedMembers(ctx context.Context, etcd *etcdplane.Server) {
	logged := time.Now()
	for loop.Sleep(ctx, probeEvery) == nil {
		s := m.guard.surveyPeers(ctx, m.guard.knownAddrs(etcd.LocalMembers()))
		if ctx.Err() != nil {
			return
		}
		var errs []error
		for _, r := range s.own {
			errs = append(errs, etcd.Redirect(r.res.GetStoreUuid(), peerURL(r.res.GetAddress())))
		}
		if time.Since(logged) > waitLogEvery {
			m.logger.Warn("waiting for a majority of the control plane's members; if nodes have moved, give their new addresses in --peers",
				"responding", len(s.own), "unreachable", s.describeUnreachable(), "error", errors.Join(errs...))
			logged = time.Now()
		}
	}
}
