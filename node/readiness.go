package node

import "github.com/carillon-scheduler/carillon/node/internal/cluster"

// completeReadiness adds the checks that depend on other nodes. It must be called before the services run.
func (n *Node) completeReadiness(s *services) {
	s.readiness.ReachesLeader = func(shard uint32) bool {
		return s.leaders.Known(shard) && !s.gateway.Router.Suspects(s.leaders.Of(shard))
	}
	s.readiness.CatchingUp = func() ([]string, bool) { return nil, true }
	if n.cfg.clustered() {
		catchUp := cluster.NewCatchUp(s.placement, s.leaders.Known, n.member.LocalMembers)
		s.readiness.CatchingUp = catchUp.Pending
		s.loops = append(s.loops, namedLoop{"catching up", catchUp.Run})
	}
}
