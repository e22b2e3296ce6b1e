package node

import "github.com/carillon-scheduler/carillon/rpc"

func (n *Node) assembleEvents(*services, *rpc.Options) {}
