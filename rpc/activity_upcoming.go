package rpc

import (
	"cmp"
	"context"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/query"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (s *activityService) listUpcomingRuns(
	ctx context.Context, req *carillonv1.ListUpcomingRunsRequest,
) (*carillonv1.ListUpcomingRunsResponse, error) {
	var v violations
	v.optionalName("tenant", req.Tenant)
	v.optionalName("queue", req.Queue)
	limit := v.pageSize(req.PageSize)
	filter := fsm.UpcomingFilter{
		Tenant: cmp.Or(req.Tenant, defaultName), Queue: req.Queue, UntilMS: v.instant("until", req.Until, s.clock.NowMS()),
	}
	if err := v.err(); err != nil {
		return nil, err
	}
	runs, next, err := query.ListUpcoming(ctx, s.shards, filter, query.Paging{Token: req.PageToken, Limit: limit})
	if err != nil {
		return nil, err
	}
	res := &carillonv1.ListUpcomingRunsResponse{NextPageToken: next}
	for _, run := range runs {
		res.Runs = append(res.Runs, &carillonv1.UpcomingRun{
			Time: timeOf(run.AtMS), Tenant: filter.Tenant, JobId: run.JobID, Queue: run.Queue, ExecutionId: run.ExecutionID,
			Attempt: run.Attempt, Recurring: run.ExecutionID == "",
		})
	}
	return res, nil
}
