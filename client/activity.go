package client

import (
	"context"
	"iter"

	"github.com/carillon-scheduler/carillon/internal/api/paging"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// ExplainJob says why a job is waiting or did not run, and which command changes that.
// The first explanation is the most important.
func (c *Client) ExplainJob(ctx context.Context, req *carillonv1.ExplainJobRequest) (*carillonv1.ExplainJobResponse, error) {
	return unary(ctx, c, overview, c.activity.ExplainJob, req)
}

// ListWorkers returns the workers that have called any node in the last five minutes or
// that hold a lease, ordered by name. The response names the nodes whose workers are
// missing from it.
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
	return paging.Items(pages(ctx, c, standard, c.activity.ListUpcomingRuns, req), (*carillonv1.ListUpcomingRunsResponse).GetRuns)
}

// GetUpcomingLoad counts the runs of a tenant that will fall due, per interval. For a large tenant the response is an
// estimate, as its Accuracy says, and repeating the call continues the count.
func (c *Client) GetUpcomingLoad(
	ctx context.Context, req *carillonv1.GetUpcomingLoadRequest,
) (*carillonv1.GetUpcomingLoadResponse, error) {
	return unary(ctx, c, standard, c.activity.GetUpcomingLoad, req)
}

// GetThroughput returns a time series of the cluster's recent throughput, failures,
// lateness and backlog, limited to the tenants and queues that the caller may read.
func (c *Client) GetThroughput(
	ctx context.Context, req *carillonv1.GetThroughputRequest,
) (*carillonv1.GetThroughputResponse, error) {
	return unary(ctx, c, standard, c.activity.GetThroughput, req)
}

// ListTaskFigures returns the recent runs, failures, run times and waiting times of each task that the caller may read. Tasks that have
// begun to fail or have become slower come first.
func (c *Client) ListTaskFigures(
	ctx context.Context, req *carillonv1.ListTaskFiguresRequest,
) (*carillonv1.ListTaskFiguresResponse, error) {
	return unary(ctx, c, standard, c.activity.ListTaskFigures, req)
}

// GetTaskFigures returns the figures of one task, with a time series and its slowest runs.
func (c *Client) GetTaskFigures(
	ctx context.Context, req *carillonv1.GetTaskFiguresRequest,
) (*carillonv1.GetTaskFiguresResponse, error) {
	return unary(ctx, c, standard, c.activity.GetTaskFigures, req)
}
