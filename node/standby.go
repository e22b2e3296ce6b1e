package node

import (
	"context"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/etcdplane"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/failover"
	"github.com/carillon-scheduler/carillon/node/replica"
)

// newRegionReporter creates the parts that follow the regions, copy the control plane and report the standbys' lag.
func (n *Node) newRegionReporter(c *core, r routingParts, host *replica.Host) *failover.StandbyReporter {
	local, region := n.local, n.cfg.locality().Region
	tracker := failover.NewStandbyTracker(host, local.Map, local.Clock, n.controlCopy)
	local.CoveredMS = tracker.CoveredMS
	copier := failover.NewCopier(failover.CopierConfig{
		Engine: local.Engine, Saved: n.controlCopy, NowMS: local.Clock.Now, Covered: tracker.Covered,
		Fatal: n.terminator.StorageFailed, Logger: n.logger,
		Changed: func(regions control.Regions) {
			n.peers.SetRegions(regions, region)
			tracker.SetActive(regions.MayLackHome(region))
		},
	})
	reporter := &failover.StandbyReporter{
		Store: local.Store, Region: region, Copier: copier, Tracker: tracker, Shards: local.Map,
		Stores: n.peers.Records, Isolated: r.isolation.Active, NowMS: local.Clock.Now,
	}
	monitor := &failover.StandbyMonitor{Reporter: reporter, Alarms: c.alarms}
	c.addMetrics(monitor)
	etcd, ok := c.plane.(*etcdplane.Etcd)
	if !ok {
		return reporter // a node in memory has no store to keep a copy in
	}
	c.addLoop("copy of the control plane", func(ctx context.Context) error { return copier.Run(ctx, etcd) })
	if !n.cfg.clustered() {
		return reporter
	}
	if n.controlCopy != nil {
		r.placement.Remember(n.controlCopy.Map.Shards)
	}
	r.gossip.Subscribe(cluster.KindCovered, reporter.Receive)
	c.addLoop("regions", func(ctx context.Context) error { return etcd.WatchRegions(ctx, copier.Learn) })
	c.addLoop("standby lag", func(ctx context.Context) error { return tracker.Run(ctx, func() { reporter.Broadcast(r.gossip) }) })
	c.addLoop("standby alarm", monitor.Run)
	return reporter
}
