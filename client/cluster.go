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
	return unary(ctx, c, standard, c.cluster.TransferLeader, req)
}

// DrainNode moves replicas and shard leadership off a node. Call it repeatedly until
// the response reports that the drain is done.
func (c *Client) DrainNode(ctx context.Context, req *carillonv1.DrainNodeRequest) (*carillonv1.NodeChange, error) {
	res, err := unary(ctx, c, standard, c.cluster.DrainNode, req)
	return res.GetChange(), err
}

// UndrainNode cancels a drain, so that the node can take replicas again.
func (c *Client) UndrainNode(ctx context.Context, req *carillonv1.UndrainNodeRequest) (*carillonv1.NodeChange, error) {
	res, err := unary(ctx, c, standard, c.cluster.UndrainNode, req)
	return res.GetChange(), err
}

// RemoveNode permanently removes a node from the cluster. Call it repeatedly until the
// response reports that the removal is done.
func (c *Client) RemoveNode(ctx context.Context, req *carillonv1.RemoveNodeRequest) (*carillonv1.NodeChange, error) {
	res, err := unary(ctx, c, standard, c.cluster.RemoveNode, req)
	return res.GetChange(), err
}

// ReplaceStore declares a node's store permanently lost, so that its replicas are
// rebuilt. Call it repeatedly until the response reports that it is done.
func (c *Client) ReplaceStore(ctx context.Context, req *carillonv1.ReplaceStoreRequest) (*carillonv1.NodeChange, error) {
	res, err := unary(ctx, c, standard, c.cluster.ReplaceStore, req)
	return res.GetChange(), err
}

// GetClock returns the time by which the connected node schedules jobs. It differs
// from real time if the server has a virtual clock.
func (c *Client) GetClock(ctx context.Context, req *carillonv1.GetClockRequest) (*carillonv1.Clock, error) {
	res, err := unary(ctx, c, standard, c.cluster.GetClock, req)
	return res.GetClock(), err
}

// AdvanceClock moves a virtual clock forward and fires everything that falls due on
// the way. A long advance may return early: if the response is not Done, call again
// with its goal as To. A request that uses By is not retried if it may have been
// applied.
//
// AdvanceClock returns [ErrFailedPrecondition] if the server was not started with
// --virtual-clock or the goal is in the past.
func (c *Client) AdvanceClock(
	ctx context.Context, req *carillonv1.AdvanceClockRequest,
) (*carillonv1.AdvanceClockResponse, error) {
	return unary(ctx, c, advance, c.cluster.AdvanceClock, req)
}

// VerifyCluster checks the consistency of the given shards, or of all shards if none
// is given, and compares their replicas. Problems are reported in the response, not as
// an error. Verification reads every row, so pass a few shards at a time and give ctx
// a generous deadline: the call lasts as long as the replicas make progress.
func (c *Client) VerifyCluster(
	ctx context.Context, req *carillonv1.VerifyClusterRequest,
) (*carillonv1.VerifyClusterResponse, error) {
	return unary(ctx, c, untimed, c.cluster.VerifyCluster, req)
}
