// Package activity implements ActivityService: connected workers, upcoming runs and load, throughput, failures, the figures
// per task, and explaining or waiting for a job.
package activity

import (
	"cmp"
	"context"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
	"github.com/carillon-scheduler/carillon/shard/reads"
	"github.com/carillon-scheduler/carillon/shard/throughput"
)

// Service has a method for each call. It is safe for concurrent use.
type Service struct {
	Shards shard.Source
	Clock  backend.Clock
	Events *eventlog.Reader
	// Stopping is closed when the node begins to shut down.
	Stopping <-chan struct{}
	// Workers returns the workers of every node.
	Workers func(context.Context) []backend.RosterReport
	// Throughput returns the recent activity of every node.
	Throughput func(context.Context, *throughput.Query) []throughput.Report
	Counter    *reads.LoadCounter

	// counting lets one call use the counter at a time, which leaves the other CPUs to scheduling.
	counting guard.OneAtATime
}

func (s *Service) ListUpcomingRuns(
	ctx context.Context, req *carillonv1.ListUpcomingRunsRequest,
) (*carillonv1.ListUpcomingRunsResponse, error) {
	var v validate.Violations
	v.OptionalName("tenant", req.Tenant)
	v.OptionalName("queue", req.Queue)
	limit := v.PageSize(req.PageSize)
	filter := query.UpcomingFilter{
		Tenant: cmp.Or(req.Tenant, limits.DefaultName), Queue: req.Queue, UntilMS: v.Instant("until", req.Until, s.Clock.NowMS()),
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	runs, next, err := reads.ListUpcoming(ctx, s.Shards, filter, reads.Paging{Token: req.PageToken, Limit: limit})
	if err != nil {
		return nil, err
	}
	res := &carillonv1.ListUpcomingRunsResponse{NextPageToken: next}
	for _, run := range runs {
		res.Runs = append(res.Runs, &carillonv1.UpcomingRun{
			Time: convert.Time(run.AtMS), Tenant: filter.Tenant, JobId: run.JobID, Queue: run.Queue, ExecutionId: run.ExecutionID,
			Attempt: run.Attempt, Recurring: run.ExecutionID == "",
		})
	}
	if req.WithSummary {
		if err := reads.SummarizeUpcoming(ctx, s.Shards, res.Runs); err != nil {
			return nil, err
		}
	}
	return res, nil
}

func (s *Service) ListFailures(ctx context.Context, req *carillonv1.ListFailuresRequest) (*carillonv1.ListFailuresResponse, error) {
	var v validate.Violations
	limit := v.PageSize(req.PageSize)
	where := guard.LimitTaskFilter(ctx, v.Selection(req, s.Clock.NowMS()))
	if err := v.Err(); err != nil {
		return nil, err
	}
	paging := reads.Paging{Token: req.PageToken, Limit: limit, WithSummary: req.WithSummary}
	page, next, err := reads.ListFailures(ctx, s.Shards, where, paging)
	if err != nil {
		return nil, err
	}
	return &carillonv1.ListFailuresResponse{
		Failures: page.List, NextPageToken: next,
		KnownFrom: convert.OptionalTime(page.KnownFromMS), SearchedTo: convert.OptionalTime(page.SearchedToMS),
	}, nil
}

func (s *Service) WaitJob(ctx context.Context, req *carillonv1.WaitJobRequest) (*carillonv1.WaitJobResponse, error) {
	var v validate.Violations
	ref := v.Job(req.Id, req.Tenant)
	wait := v.ResultWait(req.Wait, validate.DefaultResultWait)
	if err := v.Err(); err != nil {
		return nil, err
	}
	// The Go SDK of 0.5.0 takes the execution of another job for an error, so only REST can follow replacements by default.
	awaited := reads.AwaitedJob{Job: ref.Key(), Incarnation: req.Incarnation, FollowsReplacements: call.From(ctx).IsREST}
	if req.FollowReplacements != nil {
		awaited.FollowsReplacements = *req.FollowReplacements
	}
	call.From(ctx).ReleaseBody()
	found, err := reads.WaitJob(ctx, s.Events, awaited, eventlog.Wait{Timeout: wait, Stop: s.Stopping})
	if err != nil {
		return nil, err
	}
	res := &carillonv1.WaitJobResponse{Finished: reads.HasEnded(found)}
	if found != nil {
		res.Execution = convert.Execution(found, keys.ExecutionID(found), true)
	}
	return res, nil
}
