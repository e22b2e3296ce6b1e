package node

import (
	"github.com/carillon-scheduler/carillon/rpc"
)

// assembleRateLimits connects the API to the rate limits.
func (n *Node) assembleRateLimits(*services, *rpc.Options) error { return nil }
