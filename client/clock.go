package client

import (
	"context"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// GetClock returns the time by which the connected node schedules jobs. It differs
// from real time if the server has a virtual clock.
func (c *Client) GetClock(ctx context.Context, req *carillonv1.GetClockRequest) (*carillonv1.Clock, error) {
	res, err := unary(ctx, c, idempotent, c.cluster.GetClock, req)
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
	p := advance
	_, p.idempotent = req.GetGoal().(*carillonv1.AdvanceClockRequest_To)
	return unary(ctx, c, p, c.cluster.AdvanceClock, req)
}
