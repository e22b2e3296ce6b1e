package node

import (
	"context"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/connectors"
	"github.com/carillon-scheduler/carillon/node/internal/failover"
	"github.com/carillon-scheduler/carillon/node/internal/observe"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/store"
)

// newConnectors creates the supervisor of Config.Connectors, or returns nil if there are none. newAPI registers its goroutine.
func (n *Node) newConnectors(
	c *core, r routingParts, readiness *observe.Readiness, regions *failover.StandbyReporter,
) *connectors.Supervisor {
	if len(n.cfg.Connectors) == 0 {
		return nil
	}
	locality := n.cfg.locality()
	inQuarantine := func(status replica.Status) bool {
		return quarantine.Active(store.NewReader(n.local.Engine, status.Shard))
	}
	supervisor := connectors.New(connectors.Config{
		Definitions: n.cfg.Connectors, Node: n.cfg.Name, Store: n.local.Store, ConsoleURL: n.consoleURL(),
		Ready: func() bool { return !r.isolation.Active() && len(readiness.AnyShardReasons()) == 0 },
		Suspended: func() bool {
			return !regions.Copier.Regions().IsHome(locality) || slices.ContainsFunc(n.local.Host.Status(), inQuarantine)
		},
		Broadcast:    func(payload []byte) { r.gossip.Broadcast(cluster.KindConnector, payload) },
		DrainTimeout: n.cfg.ShutdownTimeout / 3, Alarms: c.alarms, NowMS: n.local.Clock.Now, Logger: n.logger,
	})
	r.gossip.Subscribe(cluster.KindConnector, supervisor.Receive)
	c.addMetrics(supervisor)
	return supervisor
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
