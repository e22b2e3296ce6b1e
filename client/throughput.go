package client

import (
	"context"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// GetThroughput returns a time series of the cluster's recent throughput, failures,
// lateness and backlog, limited to the tenants and queues that the caller may read.
func (c *Client) GetThroughput(
	ctx context.Context, req *carillonv1.GetThroughputRequest,
) (*carillonv1.GetThroughputResponse, error) {
	return unary(ctx, c, idempotent, c.activity.GetThroughput, req)
}
