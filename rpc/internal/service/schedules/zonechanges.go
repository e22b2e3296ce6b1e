package schedules

import (
	"context"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/fsm/query"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

func (s *Service) ListZoneChanges(
	ctx context.Context, req *carillonv1.ListZoneChangesRequest,
) (*carillonv1.ListZoneChangesResponse, error) {
	var v validate.Violations
	limit := v.PageSize(req.PageSize)
	v.OptionalName("tenant", req.Tenant)
	if req.Tenant != "" && req.AllTenants {
		v.Add("all_tenants", "cannot be combined with tenant %q", req.Tenant)
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	tenant := req.Tenant
	if tenant == "" && !req.AllTenants {
		tenant = limits.DefaultName
	}
	jobs, next, err := reads.ListZoneChanges(ctx, s.Shards, tenant, reads.Paging{Token: req.PageToken, Limit: limit, Stale: req.Stale})
	if err != nil {
		return nil, err
	}
	res, now := &carillonv1.ListZoneChangesResponse{NextPageToken: next}, s.Clock.NowMS()
	for i := range jobs {
		res.Changes = append(res.Changes, zoneChangeOf(s.Eval.Calendar, &jobs[i], now))
	}
	return res, nil
}

func zoneChangeOf(cal *schedule.Calendar, view *query.JobView, nowMS int64) *carillonv1.ZoneChange {
	z := view.Job.ZoneChange
	t := timetable.Of(cal, view.Job.Schedule, nowMS)
	fireTime := func(ms int64) *carillonv1.FireTime {
		if ms == 0 {
			return nil
		}
		at := &carillonv1.FireTime{Time: convert.Time(ms)}
		if t != nil { // nil if the time zone is unknown to this version
			at.Local = t.Local(ms)
		}
		return at
	}
	return &carillonv1.ZoneChange{
		JobId: view.JobID, Tenant: view.Tenant, Zone: view.Job.Schedule.GetCron().GetZone(),
		FromVersion: z.GetFromVersion(), ToVersion: z.GetToVersion(), ChangeTime: convert.Time(z.GetChangedMs()),
		OldNext: fireTime(z.GetOldNextMs()), NewNext: fireTime(z.GetNewNextMs()),
	}
}
