package node

import (
	"github.com/carillon-scheduler/carillon/node/internal/repair"
	"github.com/carillon-scheduler/carillon/rpc"
)

// assembleRepair lets the API repair shards, and other nodes diagnose this node's replicas.
func (n *Node) assembleRepair(s *services, options *rpc.Options) {
	diagnoser := repair.NewDiagnoser(n.local, n.peers.Addr, n.peers.Client)
	if n.cfg.clustered() {
		n.network.Mount(diagnoser.Handler())
	}
	options.Repairer = &repair.Repairer{
		Plane: s.plane.(repair.Plane), Verifier: s.verifier, Proposer: s.gateway, Diagnose: diagnoser.Diagnose, Logger: n.logger,
	}
}
