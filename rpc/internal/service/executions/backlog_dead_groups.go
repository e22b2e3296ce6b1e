package executions

import (
	"cmp"
	"context"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

func (s *Backlog) GroupDeadLetters(
	ctx context.Context, req *carillonv1.GroupDeadLettersRequest,
) (*carillonv1.GroupDeadLettersResponse, error) {
	var v validate.Violations
	nowMS := s.Clock.NowMS()
	filter := guard.LimitTaskFilter(ctx, v.Selection(req, nowMS))
	if req.Where != nil {
		filter.Failing = true
		v.WhereMayMatch(filter, "failing executions", func(storagev1.ExecutionState) bool { return true })
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	if req.CountAll {
		release, err := s.countingAll.AcquireForScan(ctx, "too many calls are counting all dead letters at once")
		if err != nil {
			return nil, err
		}
		defer release()
	}
	c := guard.CallerOf(ctx)
	dead, err := reads.GroupDeadLetters(ctx, s.Shards, filter, reads.Grouping{
		CountMode: reads.CountMode{Exact: req.CountAll}, ByLocation: req.ByLocation || req.Where != nil,
		Access: func(queue string) (counted, shown bool) {
			queue = cmp.Or(queue, access.All)
			return c.MayRead(filter.Tenant, queue), c.Effective.Allows(access.ReadPayloads, filter.Tenant, queue)
		},
	}, nowMS)
	if err != nil {
		return nil, err
	}
	for id, queue := range dead.LastQueues {
		c.NoteQueue(id, queue)
	}
	return &carillonv1.GroupDeadLettersResponse{
		Groups: dead.Groups, Count: dead.Count, Incomplete: dead.Incomplete, DeadBefore: convert.Time(dead.BeforeMS),
		BlockedCount: dead.Blocked.Count, BlockedJobIds: dead.Blocked.JobIDs,
		OtherTenants: guard.Keep(dead.Tenants, func(t string) bool { return t != filter.Tenant && c.MayRead(t, access.All) }),
	}, nil
}
