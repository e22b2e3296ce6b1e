package client

import (
	"context"
	"iter"

	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// ListWorkers returns the workers that have called any node in the last five minutes,
// ordered by name. The response names the nodes whose workers are missing from it.
func (c *Client) ListWorkers(
	ctx context.Context, req *carillonv1.ListWorkersRequest,
) (*carillonv1.ListWorkersResponse, error) {
	return unary(ctx, c, overview, c.activity.ListWorkers, req)
}

// ListUpcomingRuns iterates in time order over the next run of each of a tenant's jobs
// and over its pending retries, paging like [Client.ListJobs].
func (c *Client) ListUpcomingRuns(
	ctx context.Context, req *carillonv1.ListUpcomingRunsRequest,
) iter.Seq2[*carillonv1.UpcomingRun, error] {
	req = proto.CloneOf(req)
	return pages(req.GetPageToken(), func(token string) ([]*carillonv1.UpcomingRun, string, error) {
		req.PageToken = token
		res, err := unary(ctx, c, idempotent, c.activity.ListUpcomingRuns, req)
		return res.GetRuns(), res.GetNextPageToken(), err
	})
}
