package node

import "github.com/carillon-scheduler/carillon/rpc"

func (n *Node) assembleBackup(*services, *rpc.Options) {}
