package node

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/node/internal/observe"
)

// addMonitoring registers the alarms and metrics that describe the node as a whole.
func (n *Node) addMonitoring(c *core, r routingParts, m maintenanceParts, shards shardParts, a adminParts) {
	monitor := &observe.Monitor{
		Local: n.local, Plane: c.plane, Peers: n.peers, Placement: r.placement, Expander: shards.expander, Alarms: c.alarms,
		ClockStepLimit: n.cfg.ClockStepLimit, Clustered: n.cfg.clustered(), ConfiguredPeers: len(n.cfg.Peers),
		ControlMembers: n.member.LocalMembers, Isolated: r.isolation.Active,
	}
	c.addLoop("control plane monitor", monitor.WatchControlPlane)
	c.addLoop("alarms", monitor.Run)
	c.addLoop("time zone data", func(ctx context.Context) error { return n.zones.Watch(ctx, n.local.Clock.Now, a.status.AskPeers) })
	c.addMetrics(
		&observe.HealthCollector{Alarms: c.alarms, Leaders: r.leaders, Peers: n.peers, Clustered: n.cfg.clustered()},
		&observe.JobCollector{Local: n.local},
		&observe.DemandCollector{Local: n.local, Cluster: r.gateway},
		&observe.Collector{
			Local: n.local, Plane: c.plane, Expander: shards.expander, Admission: m.admission, Status: a.status, Verifier: a.verifier,
			Zones: n.zones, Alarms: c.alarms,
		},
	)
	if n.cfg.clustered() {
		c.addMetrics(&observe.ClusterCollector{
			Local: n.local, Peers: n.peers, Network: n.network, Gateway: r.gateway, Status: a.status, Watchdog: r.watchdog,
		})
	}
	if dropped := n.cfg.DroppedLogLines; dropped != nil {
		c.addMetrics(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "carillon_log_dropped_total",
			Help: "Lines of the node's own log that were dropped because they could not be written in time.",
		}, func() float64 { return float64(dropped()) }))
	}
	n.tls.observe(c)
}
