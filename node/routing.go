package node

import (
	"context"

	"github.com/carillon-scheduler/carillon/control/placement"
	"github.com/carillon-scheduler/carillon/node/internal/admin"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/gateway"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

// routingParts know where the shards are, and take requests there.
type routingParts struct {
	gossip     *cluster.Gossip
	maps       *cluster.Maps
	leaders    *cluster.Leaders
	isolation  *cluster.Isolation
	stalls     *cluster.StalledDisks
	placement  *cluster.Placement
	gateway    *gateway.Gateway
	waits      *gateway.ResultWaits
	watchdog   *cluster.Watchdog
	transfers  *cluster.Transfers
	controller *placement.Controller
}

func (n *Node) newRouting(c *core) routingParts {
	if n.cfg.clustered() {
		n.peers.Set(n.known)
	}
	gossip := cluster.NewGossip(n.peers, n.logger)
	maps := cluster.NewMaps(n.local, gossip, n.logger, n.terminator.StorageFailed)
	leaders := cluster.NewLeaders(n.local, gossip)
	isolation := cluster.NewIsolation(n.peers, leaders, n.member.LocalMembers, n.identity.store.IsOpen, n.logger)
	stalls := cluster.NewStalledDisks(gossip)
	replicas := cluster.NewPlacement(n.local, n.peers, c.plane, n.logger, n.terminator.StorageFailed)
	gw := gateway.New(gateway.Config{
		Local: n.local, Peers: n.peers, Leaders: leaders, Placement: replicas, Gossip: gossip, Logger: n.logger,
		DiskStalled: stalls.PrefersPeers,
	})
	waits := gateway.NewResultWaits(gw, c.stopping)
	watchdog := &cluster.Watchdog{
		Local: n.local, Peers: n.peers, StalledDisks: stalls, YieldControlPlane: n.member.YieldLeadership, Alarms: c.alarms,
		Logger: n.logger,
	}
	transfers := &cluster.Transfers{Local: n.local, Placement: replicas, Router: gw.Router, Watchdog: watchdog, Logger: n.logger}
	nodeStatus := func(ctx context.Context, store string) (*clusterv1.NodeStatusResponse, error) {
		if store == n.local.Store {
			return n.peerCalls.NodeStatus(ctx, &clusterv1.NodeStatusRequest{})
		}
		return gw.Router.NodeStatus(ctx, store, &clusterv1.NodeStatusRequest{})
	}
	controller := placement.NewController(placement.ControllerConfig{
		Plane: c.plane, Members: n.member.Members, Transfer: transfers.MoveForBalance, Logger: n.logger, PackLeaders: n.cfg.PackLeaders,
		Locality: n.cfg.locality(), CaughtUp: admin.NewRegionProgress(nodeStatus).CaughtUp,
		MayLead: func(store string) bool { return watchdog.CheckMayLead(store) == nil },
	})
	c.addLoop("poller", gw.Poller.Run)
	c.addLoop("gossip", gossip.Run)
	if n.cfg.clustered() {
		c.addLoop("isolation", isolation.Run)
		n.network.Mount(waits.Handler())
	}
	return routingParts{
		gossip: gossip, maps: maps, leaders: leaders, isolation: isolation, stalls: stalls, placement: replicas, gateway: gw,
		waits: waits, watchdog: watchdog, transfers: transfers, controller: controller,
	}
}

// isController reports whether this node does the work that one node does for the whole cluster.
func (n *Node) isController(r routingParts) func() bool {
	return func() bool { return !n.cfg.clustered() || r.controller.Active() }
}
