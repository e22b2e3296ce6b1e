package activity

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/taskfigures"
)

const (
	defaultTaskWindow = time.Hour
	defaultTaskLimit  = 100
	maxTaskLimit      = 1000
)

func (s *Service) ListTaskFigures(
	ctx context.Context, req *carillonv1.ListTaskFiguresRequest,
) (*carillonv1.ListTaskFiguresResponse, error) {
	var v validate.Violations
	q := s.taskQuery(ctx, &v, req.Tenant, req.Queue, req.Window)
	if req.Limit < 0 || req.Limit > maxTaskLimit {
		v.Add("limit", "must be from 1 to 1,000")
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	return taskfigures.List(ctx, s.Shards, q, cmp.Or(int(req.Limit), defaultTaskLimit))
}

func (s *Service) GetTaskFigures(
	ctx context.Context, req *carillonv1.GetTaskFiguresRequest,
) (*carillonv1.GetTaskFiguresResponse, error) {
	var v validate.Violations
	q := s.taskQuery(ctx, &v, cmp.Or(req.Tenant, limits.DefaultName), req.Queue, req.Window)
	if req.Task == "" {
		v.Add("task", "is required")
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	return taskfigures.Get(ctx, s.Shards, q, req.Task)
}

// taskQuery validates the fields that both requests have, and limits the query to what the caller may read.
func (s *Service) taskQuery(
	ctx context.Context, v *validate.Violations, tenant, queue string, window *durationpb.Duration,
) *taskfigures.Query {
	v.OptionalName("tenant", tenant)
	v.OptionalName("queue", queue)
	c := guard.CallerOf(ctx)
	q := &taskfigures.Query{
		Tenant: tenant, Queue: queue, Window: defaultTaskWindow, NowMS: s.Clock.NowMS(), MayReadNames: c.TaskNamePermit(),
		MayRead: func(tenant, queue string) bool { return c.MayRead(tenant, cmp.Or(queue, access.All)) },
	}
	if window != nil {
		q.Window = window.AsDuration()
		if !window.IsValid() || q.Window < taskfigures.MinWindow || q.Window > taskfigures.MaxWindow {
			v.Add("window", "must be from 1 minute to 7 days")
		}
	}
	return q
}
