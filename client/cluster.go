package client

import (
	"context"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// GetCluster returns the nodes, shards, backlog and alarms of the cluster, as seen by
// the connected node.
func (c *Client) GetCluster(
	ctx context.Context, req *carillonv1.GetClusterRequest,
) (*carillonv1.GetClusterResponse, error) {
	return unary(ctx, c, overview, c.cluster.GetCluster, req)
}

// TransferLeader moves the leadership of shards to another node. The response reports
// for each shard whether it moved, and if not, why.
func (c *Client) TransferLeader(
	ctx context.Context, req *carillonv1.TransferLeaderRequest,
) (*carillonv1.TransferLeaderResponse, error) {
	return unary(ctx, c, idempotent, c.cluster.TransferLeader, req)
}

// DrainNode moves replicas and shard leadership off a node. Call it repeatedly until
// the response reports that the drain is done.
func (c *Client) DrainNode(ctx context.Context, req *carillonv1.DrainNodeRequest) (*carillonv1.NodeChange, error) {
	res, err := unary(ctx, c, idempotent, c.cluster.DrainNode, req)
	return res.GetChange(), err
}

// UndrainNode cancels a drain, so that the node can take replicas again.
func (c *Client) UndrainNode(ctx context.Context, req *carillonv1.UndrainNodeRequest) (*carillonv1.NodeChange, error) {
	res, err := unary(ctx, c, idempotent, c.cluster.UndrainNode, req)
	return res.GetChange(), err
}

// RemoveNode permanently removes a node from the cluster. Call it repeatedly until the
// response reports that the removal is done.
func (c *Client) RemoveNode(ctx context.Context, req *carillonv1.RemoveNodeRequest) (*carillonv1.NodeChange, error) {
	res, err := unary(ctx, c, idempotent, c.cluster.RemoveNode, req)
	return res.GetChange(), err
}

// ReplaceStore declares a node's store permanently lost, so that its replicas are
// rebuilt. Call it repeatedly until the response reports that it is done.
func (c *Client) ReplaceStore(ctx context.Context, req *carillonv1.ReplaceStoreRequest) (*carillonv1.NodeChange, error) {
	res, err := unary(ctx, c, idempotent, c.cluster.ReplaceStore, req)
	return res.GetChange(), err
}
