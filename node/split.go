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
	follower := splitter.NewFollower(observer, s.maps, s.placement, s.alarms)
	driver := &splitter.Driver{
		Observer: observer, Follower: follower, Local: n.local, Proposer: s.gateway, Hold: split.NewHold(s.records), Logger: n.logger,
		IsController: func() bool { return !n.cfg.clustered() || s.controller.Active() },
	}
	s.checker.CopyChecked = n.local.Host.CopyChecked
	s.splits = &splitter.Service{Observer: observer, Viewer: s.gateway, Follower: follower}
	options.Splitter = s.splits
	s.collectors = append(s.collectors, &observe.SplitCollector{Map: n.local.Map, Last: s.splits.Last})
	s.loops = append(s.loops, namedLoop{"split record", follower.Run}, namedLoop{"split coordinator", driver.Run})
}

// sealed runs on the replica loop before the first event of the children, so that no part meets a shard that its map lacks.
func (s *services) sealed(parent uint32, status replica.SplitStatus) {
	s.maps.Sealed(split.Of(parent, status))
}
