package node

import (
	"context"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/connectors"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/rpc"
	"github.com/carillon-scheduler/carillon/store"
)

// assembleConnectors creates the supervisor of Config.Connectors, and lets the API identify them.
func (n *Node) assembleConnectors(s *services, options *rpc.Options) {
	if len(n.cfg.Connectors) == 0 {
		return
	}
	locality := n.cfg.locality()
	inQuarantine := func(r replica.Status) bool { return fsm.InQuarantine(store.NewReader(n.local.Engine, r.Shard)) }
	s.connectors = connectors.New(connectors.Config{
		Definitions: n.cfg.Connectors, Node: n.cfg.Name, Store: n.local.Store, ConsoleURL: n.consoleURL(),
		Ready: func() bool { return !s.isolation.Active() && len(s.readiness.AnyShardReasons()) == 0 },
		Suspended: func() bool {
			return !s.regions.Copier.Regions().IsHome(locality) || slices.ContainsFunc(n.local.Host.Status(), inQuarantine)
		},
		Broadcast:    func(payload []byte) { s.gossip.Broadcast(cluster.KindConnector, payload) },
		DrainTimeout: n.cfg.ShutdownTimeout / 3, Alarms: s.alarms, NowMS: n.local.Clock.Now, Logger: n.logger,
	})
	options.Authenticator = connectors.Authenticator{Authenticator: options.Authenticator}
	s.gossip.Subscribe(cluster.KindConnector, s.connectors.Receive)
	s.status.Connectors, s.collectors = s.connectors.Status, append(s.collectors, s.connectors)
	s.loops = append(s.loops, namedLoop{"connectors", func(ctx context.Context) error { return s.connectors.Run(ctx, s.api) }})
}

// afterConnectors returns a context that ends when ctx has ended and the connectors have drained, for which they need the API.
func (n *Node) afterConnectors(ctx context.Context) (context.Context, context.CancelFunc) {
	if len(n.cfg.Connectors) == 0 {
		return context.WithCancel(ctx)
	}
	drained, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		if s := n.live.Load(); s != nil {
			s.connectors.Drain()
		}
		cancel()
	})
	return drained, func() {
		stop()
		cancel()
	}
}
