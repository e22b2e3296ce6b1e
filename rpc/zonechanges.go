package rpc

import (
	"context"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/query"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/schedule"
)

func (s *scheduleService) listZoneChanges(
	ctx context.Context, req *carillonv1.ListZoneChangesRequest,
) (*carillonv1.ListZoneChangesResponse, error) {
	var v violations
	limit := v.pageSize(req.PageSize)
	v.optionalName("tenant", req.Tenant)
	if req.Tenant != "" && req.AllTenants {
		v.add("all_tenants", "cannot be combined with tenant %q", req.Tenant)
	}
	if err := v.err(); err != nil {
		return nil, err
	}
	tenant := req.Tenant
	if tenant == "" && !req.AllTenants {
		tenant = defaultName
	}
	jobs, next, err := query.ListZoneChanges(ctx, s.shards, tenant, query.Paging{Token: req.PageToken, Limit: limit, Stale: req.Stale})
	if err != nil {
		return nil, err
	}
	res, now := &carillonv1.ListZoneChangesResponse{NextPageToken: next}, s.clock.NowMS()
	for i := range jobs {
		res.Changes = append(res.Changes, zoneChangeOf(s.eval.calendar, &jobs[i], now))
	}
	return res, nil
}

func zoneChangeOf(cal *schedule.Calendar, view *fsm.JobView, nowMS int64) *carillonv1.ZoneChange {
	z := view.Job.ZoneChange
	t := timetableOf(cal, view.Job.Schedule, nowMS)
	fireTime := func(ms int64) *carillonv1.FireTime {
		if ms == 0 {
			return nil
		}
		at := &carillonv1.FireTime{Time: timeOf(ms)}
		if t != nil { // nil if the time zone is unknown to this version
			at.Local = t.local(ms)
		}
		return at
	}
	return &carillonv1.ZoneChange{
		JobId: view.JobID, Tenant: view.Tenant, Zone: view.Job.Schedule.GetCron().GetZone(),
		FromVersion: z.GetFromVersion(), ToVersion: z.GetToVersion(), ChangeTime: timeOf(z.GetChangedMs()),
		OldNext: fireTime(z.GetOldNextMs()), NewNext: fireTime(z.GetNewNextMs()),
	}
}
