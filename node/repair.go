package node

import "github.com/carillon-scheduler/carillon/rpc"

func (n *Node) assembleRepair(*services, *rpc.Options) {}
