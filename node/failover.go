package node

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/etcdplane"
	"github.com/carillon-scheduler/carillon/node/internal/admission"
	"github.com/carillon-scheduler/carillon/node/internal/failover"
	"github.com/carillon-scheduler/carillon/node/internal/identity"
	"github.com/carillon-scheduler/carillon/rpc"
)

// failoverParts connect a node to package failover. They work from the moment the port is bound.
type failoverParts struct {
	participant *failover.Participant
	operator    *failover.Operator
	// atStart describes the store before this start, if the cluster has regions. It stays true until the services run, or until
	// isOpenFenced is set.
	atStart      failover.Inventory
	isOpenFenced atomic.Bool
}

// prepareFailover reads the directory's records of failovers.
func (n *Node) prepareFailover() (err error) {
	n.failover.participant, err = failover.Open(failover.Config{
		Self: failover.Node{Store: n.local.Store, Name: n.cfg.Name, Addr: n.address()}, Region: n.cfg.locality().Region, Dir: n.dir,
		Client: func() *http.Client { return n.peers.Client }, Inventory: n.inventory, IsNew: n.hasNewStore, Reopen: n.reopen,
		Fatal: n.terminator.StorageFailed, Logger: n.logger,
	})
	n.failover.operator = &failover.Operator{Participant: n.failover.participant, ArchivePointMS: n.cfg.Archive.latestMS}
	return err
}

func (n *Node) hasNewStore() bool {
	if n.disk.InCluster() || n.unregistered.Exists() {
		return false
	}
	holds, err := etcdplane.HoldsMember(n.dir.EtcdDir())
	return err == nil && !holds
}

// inventory describes a starting, fenced or serving node.
func (n *Node) inventory(ctx context.Context) (_ failover.Inventory, err error) {
	s := n.live.Load()
	if s == nil && !n.failover.isOpenFenced.Load() {
		return n.failover.atStart, nil
	}
	var health failover.Health
	var coveredMS map[uint32]int64
	if s != nil {
		health, coveredMS = s.health(ctx), s.regions.Tracker.Covered() // first, so that the snapshot is at least this recent
	}
	snapshot, err := n.local.Engine.NewSnapshot()
	if err != nil {
		return failover.Inventory{}, err
	}
	inventory, err := failover.ReadInventory(snapshot, coveredMS)
	inventory.Health = health
	return inventory, errors.Join(err, snapshot.Close())
}

func (s *services) health(ctx context.Context) (h failover.Health) {
	if s.plane.Health(ctx).Quorum {
		registry, err := control.ReadRegistry(ctx, s.plane)
		h.HasQuorum, h.Awaited = err == nil, registry.Awaited()
	}
	h.Leaderless, _ = s.leaders.Missing()
	for _, id := range s.local.Map.Shards() {
		if s.local.Serves(id) {
			h.Led++
		}
	}
	return h
}

// offerFailover serves the FailOver call on a node that is starting or fenced, with the access records in its copy of the control
// plane. The caller must call stop before the services run.
func (n *Node) offerFailover(ctx context.Context) (stop func(), err error) {
	if n.controlCopy == nil || !n.cfg.clustered() {
		return func() {}, nil
	}
	records, err := identity.OpenCopy(identity.Config{ModeFile: n.dir, MustEnforce: n.cfg.mustEnforce(), Logger: n.logger}, n.controlCopy.Access)
	if err != nil { // the start reports it too, unless the control plane has newer records
		n.logger.Warn("this node cannot take a failover command while it starts", "error", err)
		return func() {}, nil
	}
	limiter, err := admission.NewRateLimiter(n.cfg.Security.rateLimits())
	if err != nil {
		return nil, err
	}
	handler, err := rpc.NewFailoverHandler(rpc.Options{
		Logger: n.logger, CORSOrigins: n.cfg.CORSOrigins, Failover: n.failover.operator, Limiter: limiter,
		Authenticator: &identity.Authenticator{Store: records, Admin: n.identity.admin, Providers: n.identity.providers},
	}, n.web.Starting())
	if err != nil {
		return nil, err
	}
	n.web.Open(handler)
	ctx, cancel := context.WithCancel(ctx)
	var fetching sync.WaitGroup
	for _, provider := range n.identity.providers {
		fetching.Go(func() { _ = provider.Run(ctx) }) // it logs its failures
	}
	return func() { cancel(); fetching.Wait() }, nil
}

// runFenced takes the place of the start on a node with an unfinished failover. It runs neither replicas nor a control plane, and
// returns when ctx ends.
func (n *Node) runFenced(ctx context.Context) error {
	n.web.WaitFor("a failover to finish; if it was interrupted, repeat 'carillon region failover'")
	if err := n.commitStart(); err != nil {
		return err
	}
	if err := n.openStore(); err != nil {
		return err
	}
	n.failover.isOpenFenced.Store(true)
	return n.failover.participant.Run(ctx, n.local.Engine)
}
