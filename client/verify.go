package client

import (
	"context"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// VerifyCluster checks the consistency of the given shards, or of all shards if none
// is given, and compares their replicas. Problems are reported in the response, not as
// an error. Verification reads every row, so pass a few shards at a time and give ctx
// a generous deadline: the call lasts as long as the replicas make progress.
func (c *Client) VerifyCluster(
	ctx context.Context, req *carillonv1.VerifyClusterRequest,
) (*carillonv1.VerifyClusterResponse, error) {
	return unary(ctx, c, untimed, c.cluster.VerifyCluster, req)
}
