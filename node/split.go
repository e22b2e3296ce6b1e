package node

import (
	"github.com/carillon-scheduler/carillon/node/internal/admin"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/observe"
	"github.com/carillon-scheduler/carillon/node/internal/splitter"
	"github.com/carillon-scheduler/carillon/node/split"
)

// newSplits creates the parts that plan, coordinate and follow shard splits.
func (n *Node) newSplits(
	c *core, r routingParts, verifier *admin.Verifier, disk func() datadir.SpaceStatus, archive archiveParts,
) *splitter.Service {
	reporter := &splitter.Reporter{Local: n.local, Peers: n.peers, Disk: disk, Verification: verifier.Verification}
	if n.cfg.clustered() {
		n.network.Mount(reporter.Handler())
	}
	observer := &splitter.Observer{Plane: c.plane, Reporter: reporter, Logger: n.logger}
	auto := &splitter.AutoStore{Plane: observer.Plane, Engine: n.local.Engine}
	follower := splitter.NewFollower(observer, auto, r.maps, r.placement, c.alarms, archive.mayRetire)
	driver := &splitter.Driver{
		Observer: observer, Follower: follower, Local: n.local, Proposer: r.gateway, Hold: split.NewHold(c.plane), Logger: n.logger,
		IsController: n.isController(r),
	}
	starter := &splitter.Starter{
		Observer: observer, Follower: follower, Auto: auto, Viewer: r.gateway, IsController: driver.IsController, Logger: n.logger,
	}
	for _, p := range n.cfg.Peers {
		starter.Peers = append(starter.Peers, p.Name)
	}
	service := &splitter.Service{Observer: observer, Viewer: r.gateway, Follower: follower, Auto: auto}
	c.addMetrics(&observe.SplitCollector{Map: n.local.Map, Last: service.Last, LastAuto: service.LastAutoSplit})
	c.addLoop("split record", follower.Run)
	c.addLoop("split coordinator", driver.Run)
	c.addLoop("automatic splits", starter.Run)
	return service
}
