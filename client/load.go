package client

import (
	"context"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// GetUpcomingLoad counts the runs of a tenant that will fall due, per interval. For a large tenant the response is an
// estimate, as its Accuracy says, and repeating the call continues the count.
func (c *Client) GetUpcomingLoad(
	ctx context.Context, req *carillonv1.GetUpcomingLoadRequest,
) (*carillonv1.GetUpcomingLoadResponse, error) {
	return unary(ctx, c, idempotent, c.activity.GetUpcomingLoad, req)
}
