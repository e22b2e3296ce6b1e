package rpc

import (
	"cmp"
	"context"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/query"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (s *activityService) listFailures(ctx context.Context, req *carillonv1.ListFailuresRequest) (*carillonv1.ListFailuresResponse, error) {
	var v violations
	limit := v.pageSize(req.PageSize)
	v.optionalName("tenant", req.Tenant)
	v.optionalName("queue", req.Queue)
	v.optionalName("job_id", req.JobId)
	q := fsm.FailureQuery{Tenant: cmp.Or(req.Tenant, defaultName), JobID: req.JobId, SinceMS: v.instant("since", req.Since, s.clock.NowMS())}
	if err := v.err(); err != nil {
		return nil, err
	}
	page, next, err := query.ListFailures(ctx, s.shards, q, req.Queue, query.Paging{Token: req.PageToken, Limit: limit})
	if err != nil {
		return nil, err
	}
	res := &carillonv1.ListFailuresResponse{Failures: page.List, NextPageToken: next}
	if page.KnownFromMS > q.SinceMS {
		res.KnownFrom = timeOf(page.KnownFromMS)
	}
	return res, nil
}
