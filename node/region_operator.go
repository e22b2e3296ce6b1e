package node

import (
	"context"

	"github.com/carillon-scheduler/carillon/node/internal/region"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/rpc"
)

// assembleRegionOperator lets the API set the regions and start a switchover.
func (n *Node) assembleRegionOperator(s *services, options *rpc.Options) {
	options.RegionOperator = &region.Operator{
		Plane: s.plane.(region.Plane), Members: n.member.Members, Clustered: n.cfg.clustered(), Logger: n.logger,
		Report: s.regions.Refresh,
	}
}

// nodeStatus returns the status of a store's node, which may be this one.
func (s *services) nodeStatus(ctx context.Context, store string) (*clusterv1.NodeStatusResponse, error) {
	if store == s.local.Store {
		return s.status.NodeStatus(ctx, &clusterv1.NodeStatusRequest{})
	}
	return s.gateway.Router.NodeStatus(ctx, store, &clusterv1.NodeStatusRequest{})
}
