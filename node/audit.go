package node

import (
	"github.com/carillon-scheduler/carillon/node/internal/maintenance"
	"github.com/carillon-scheduler/carillon/rpc"
)

// assembleAudit connects the API to the audit log, and adds the loop that raises the shards to the level that the log needs.
func (n *Node) assembleAudit(s *services, _ *rpc.Options) error {
	levels := &maintenance.Levels{
		Local: n.local, Plane: s.plane, Proposer: s.gateway, After: n.cfg.RaiseLevelAfter, Founding: n.member.Founding(), Logger: n.logger,
	}
	s.loops = append(s.loops, namedLoop{"level", levels.Run})
	return nil
}
