package client

import (
	"context"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// SplitShard starts dividing a shard into two, and returns without waiting; follow the
// split with [Client.GetSplit]. It needs the admin role. For a shard that is being split
// or has been split, it returns that split.
func (c *Client) SplitShard(
	ctx context.Context, req *carillonv1.SplitShardRequest,
) (*carillonv1.SplitShardResponse, error) {
	return unary(ctx, c, standard, c.splits.SplitShard, req)
}

// CancelSplit requests the end of a split whose shard has not been sealed yet. The split
// may still complete, so follow it with [Client.GetSplit].
func (c *Client) CancelSplit(
	ctx context.Context, req *carillonv1.CancelSplitRequest,
) (*carillonv1.CancelSplitResponse, error) {
	return unary(ctx, c, standard, c.splits.CancelSplit, req)
}

// GetSplit returns the running split, or else the most recent one, if there is any.
func (c *Client) GetSplit(
	ctx context.Context, req *carillonv1.GetSplitRequest,
) (*carillonv1.GetSplitResponse, error) {
	return unary(ctx, c, standard, c.splits.GetSplit, req)
}

// GetAutoSplit returns the settings of automatic splits, and what a due split is waiting for.
func (c *Client) GetAutoSplit(
	ctx context.Context, req *carillonv1.GetAutoSplitRequest,
) (*carillonv1.GetAutoSplitResponse, error) {
	return unary(ctx, c, standard, c.splits.GetAutoSplit, req)
}

// UpdateAutoSplit changes the settings of automatic splits that are set in req. It needs
// the admin role.
func (c *Client) UpdateAutoSplit(
	ctx context.Context, req *carillonv1.UpdateAutoSplitRequest,
) (*carillonv1.UpdateAutoSplitResponse, error) {
	return unary(ctx, c, standard, c.splits.UpdateAutoSplit, req)
}
