package node

import (
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/observe"
)

// assembleReadiness creates the checks behind /readyz.
func (n *Node) assembleReadiness(s *services) {
	s.readiness = &observe.Readiness{
		Local: n.local, Leaders: s.leaders, Admission: s.admission, Isolated: s.isolation.Active, DiskStalled: s.stalls.PrefersPeers,
		// Without this wait, the first events of a new cluster would be written at level 1, without their queue and actor.
		Forming: s.levels.Forming,
		ReachesLeader: func(shard uint32) bool {
			return s.leaders.Known(shard) && !s.gateway.Router.Suspects(s.leaders.Of(shard))
		},
		CatchingUp: func() ([]string, bool) { return nil, true },
	}
	if n.cfg.clustered() {
		catchUp := cluster.NewCatchUp(s.placement, s.leaders.Known, n.member.LocalMembers)
		s.readiness.CatchingUp = catchUp.Pending
		s.loops = append(s.loops, namedLoop{"catching up", catchUp.Run})
	}
}
