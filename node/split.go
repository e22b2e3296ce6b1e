package node

import (
	"github.com/carillon-scheduler/carillon/internal/split"
	"github.com/carillon-scheduler/carillon/node/internal/observe"
	"github.com/carillon-scheduler/carillon/node/internal/splitter"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/rpc"
)

// assembleSplits creates the parts that plan, coordinate and follow shard splits.
func (n *Node) assembleSplits(s *services, options *rpc.Options) {
	reporter := &splitter.Reporter{Local: n.local, Peers: n.peers, Disk: s.disk, Verification: s.verifier.Verification}
	if n.cfg.clustered() {
		n.network.Mount(reporter.Handler())
	}
	observer := &splitter.Observer{Plane: s.plane.(splitter.Plane), Reporter: reporter, Logger: n.logger}
	auto := &splitter.AutoStore{Plane: observer.Plane, Engine: n.local.Engine}
	follower := splitter.NewFollower(observer, auto, s.maps, s.placement, s.alarms, s.mayRetire)
	driver := &splitter.Driver{
		Observer: observer, Follower: follower, Local: n.local, Proposer: s.gateway, Hold: split.NewHold(s.records), Logger: n.logger,
		IsController: func() bool { return !n.cfg.clustered() || s.controller.Active() },
	}
	starter := &splitter.Starter{
		Observer: observer, Follower: follower, Auto: auto, Viewer: s.gateway, IsController: driver.IsController, Logger: n.logger,
	}
	for _, p := range n.cfg.Peers {
		starter.Peers = append(starter.Peers, p.Name)
	}
	s.checker.CopyChecked = n.local.Host.CopyChecked
	s.splits = &splitter.Service{Observer: observer, Viewer: s.gateway, Follower: follower, Auto: auto}
	options.Splitter = s.splits
	s.collectors = append(s.collectors, &observe.SplitCollector{Map: n.local.Map, Last: s.splits.Last, LastAuto: s.splits.LastAutoSplit})
	s.loops = append(s.loops, namedLoop{"split record", follower.Run}, namedLoop{"split coordinator", driver.Run},
		namedLoop{"automatic splits", starter.Run})
}

// sealed runs on the replica loop before the first event of the children, so that no part meets a shard that its map lacks.
func (s *services) sealed(parent uint32, status replica.SplitStatus) {
	s.maps.Sealed(split.Of(parent, status))
}
