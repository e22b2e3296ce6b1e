package client

import (
	"context"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// repairing is for calls that read every row of a shard several times, and may wait for
// a replica to be copied.
var repairing = policy{try: 6 * time.Hour}

// PlanRepair verifies the given shards, or all shards if none is given, and returns the
// steps that would repair them. It changes nothing. It reads every row, so pass a few
// shards at a time and give ctx a generous deadline.
func (c *Client) PlanRepair(
	ctx context.Context, req *carillonv1.PlanRepairRequest,
) (*carillonv1.PlanRepairResponse, error) {
	return unary(ctx, c, repairing, c.repairs.PlanRepair, req)
}

// ApplyRepair repairs one shard as far as that is possible without a person's decision,
// and verifies it again. What is left wrong is reported in the response, not as an
// error. It needs the admin role and a generous deadline, and is safe to repeat.
func (c *Client) ApplyRepair(
	ctx context.Context, req *carillonv1.ApplyRepairRequest,
) (*carillonv1.ApplyRepairResponse, error) {
	return unary(ctx, c, repairing, c.repairs.ApplyRepair, req)
}
