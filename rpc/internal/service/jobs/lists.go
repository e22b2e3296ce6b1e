package jobs

import (
	"context"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/fsm/query"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

func (s *Service) ListJobs(ctx context.Context, req *carillonv1.ListJobsRequest) (*carillonv1.ListJobsResponse, error) {
	filter, limit, err := s.jobQuery(req)
	if err != nil {
		return nil, err
	}
	paging := reads.Paging{Token: req.PageToken, Limit: limit, Stale: req.Stale, WithSummary: req.WithSummary || req.Search != ""}
	search := reads.Search{Text: req.Search, MayMatch: guard.CallerOf(ctx).SearchPermit(filter.Where.Tenant)}
	if req.NewestFirst {
		return s.listNewestJobs(ctx, filter, search, req.WithLastRun, paging)
	}
	return s.listJobs(ctx, filter, search, req.WithLastRun, paging)
}

func (s *Service) listJobs(
	ctx context.Context, filter query.JobQuery, search reads.Search, withLastRun bool, paging reads.Paging,
) (*carillonv1.ListJobsResponse, error) {
	jobs, next, err := reads.ListJobs(ctx, s.Shards, filter, search, withLastRun, paging, s.showJob)
	if err != nil {
		return nil, err
	}
	res := &carillonv1.ListJobsResponse{NextPageToken: next}
	for _, listed := range jobs {
		res.Jobs = append(res.Jobs, listed.sendTo(guard.CallerOf(ctx)))
	}
	return res, nil
}

func (s *Service) listNewestJobs(
	ctx context.Context, filter query.JobQuery, search reads.Search, withLastRun bool, paging reads.Paging,
) (*carillonv1.ListJobsResponse, error) {
	page, next, err := reads.ListNewestJobs(ctx, s.Shards, filter, search, withLastRun, paging)
	if err != nil {
		return nil, err
	}
	call.WarnOfTrimmedEvents(ctx, next, page.KnownFromMS)
	res := &carillonv1.ListJobsResponse{
		NextPageToken: next, KnownFrom: convert.OptionalTime(page.KnownFromMS), SearchedTo: convert.OptionalTime(page.SearchedToMS),
	}
	for _, found := range page.List {
		res.Jobs = append(res.Jobs, s.showJob(*found).sendTo(guard.CallerOf(ctx)))
	}
	return res, nil
}

// jobQuery validates and translates the filters of a list of jobs.
func (s *Service) jobQuery(req *carillonv1.ListJobsRequest) (query.JobQuery, int, error) {
	var v validate.Violations
	limit := v.PageSize(req.PageSize)
	filter := query.JobQuery{Where: v.Selection(req, s.Clock.NowMS()), Recurring: req.Recurring}
	v.Text("search", req.Search, limits.MaxSearchBytes)
	v.NewestFirst(req.NewestFirst, req.Stale || req.MaxStaleness != nil)
	for state, public := range convert.JobStates {
		if public == req.State {
			filter.State = state
		}
	}
	return filter, limit, v.Err()
}

func (s *Service) GetJobHistory(
	ctx context.Context, req *carillonv1.GetJobHistoryRequest,
) (*carillonv1.GetJobHistoryResponse, error) {
	var v validate.Violations
	ref := v.Job(req.Id, req.Tenant)
	limit := v.PageSize(req.PageSize)
	where := v.Selection(req, s.Clock.NowMS())
	if where != nil {
		if req.Where.Tenant != "" && req.Where.Tenant != ref.Tenant {
			v.Add("where.tenant", "is not the tenant of the job")
		}
		where.Tenant = ref.Tenant
		guard.LimitTaskFilter(ctx, where)
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	paging := reads.Paging{Token: req.PageToken, Limit: limit, Stale: req.Stale}
	page, next, err := reads.ListHistory(ctx, s.Shards, ref.Key(), where, req.NewestFirst, paging)
	if err != nil {
		return nil, err
	}
	res := convert.History(page.History, next)
	if page.Job != nil {
		addLocal(res, timetable.ZoneOf(s.Eval.Calendar, page.Job.Schedule))
	}
	return res, nil
}

// addLocal fills in the local times on a page of history.
func addLocal(page *carillonv1.GetJobHistoryResponse, zone *cron.Zone) {
	local := func(t *timestamppb.Timestamp) string { return timetable.LocalOf(zone, t.AsTime().UnixMilli()) }
	for _, e := range page.Executions {
		e.NominalLocal = local(e.NominalTime)
	}
	for _, v := range page.Verdicts {
		v.FromLocal, v.ToLocal = local(v.From), local(v.To)
	}
}
