package client

import (
	"context"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// UndeleteJobs restores missing jobs that `carillon backup undelete` has read from a
// backup. It never overwrites a job, needs the admin role, and is safe to repeat.
func (c *Client) UndeleteJobs(
	ctx context.Context, req *carillonv1.UndeleteJobsRequest,
) (*carillonv1.UndeleteJobsResponse, error) {
	return unary(ctx, c, standard, c.undeletes.UndeleteJobs, req)
}
