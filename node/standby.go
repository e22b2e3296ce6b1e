package node

import (
	"context"

	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/standby"
	"github.com/carillon-scheduler/carillon/rpc"
)

// assembleStandby creates the parts that follow the regions, copy the control plane and report the standbys' lag.
func (n *Node) assembleStandby(s *services, options *rpc.Options) {
	local, region := n.local, n.cfg.locality().Region
	tracker := standby.NewTracker(local.Host, local.Map, local.Clock, n.controlCopy)
	local.CoveredMS = tracker.CoveredMS
	copier := standby.NewCopier(standby.CopierConfig{
		Engine: local.Engine, Saved: n.controlCopy, NowMS: local.Clock.Now, Covered: tracker.Covered,
		Fatal: n.terminator.StorageFailed, Logger: n.logger,
		Changed: func(r control.Regions) {
			n.peers.SetRegions(r, region)
			tracker.SetActive(r.MayLackHome(region))
		},
	})
	s.regions = &standby.Reporter{
		Store: local.Store, Region: region, Copier: copier, Tracker: tracker, Shards: local.Map,
		Stores: n.peers.Records, Isolated: s.isolation.Active, NowMS: local.Clock.Now,
	}
	monitor := &standby.Monitor{Reporter: s.regions, Alarms: s.alarms}
	options.Regions, s.collectors = s.regions, append(s.collectors, monitor)
	etcd, ok := s.plane.(*control.Etcd)
	if !ok {
		return // a node in memory has no store to keep a copy in
	}
	s.loops = append(s.loops, namedLoop{"copy of the control plane", func(ctx context.Context) error { return copier.Run(ctx, etcd) }})
	if !n.cfg.clustered() {
		return
	}
	if n.controlCopy != nil {
		s.placement.Remember(n.controlCopy.Map.Shards)
	}
	s.gossip.Subscribe(cluster.KindCovered, s.regions.Receive)
	s.loops = append(s.loops,
		namedLoop{"regions", func(ctx context.Context) error { return etcd.WatchRegions(ctx, copier.Learn) }},
		namedLoop{"standby lag", func(ctx context.Context) error { return tracker.Run(ctx, func() { s.regions.Broadcast(s.gossip) }) }},
		namedLoop{"standby alarm", monitor.Run})
}
