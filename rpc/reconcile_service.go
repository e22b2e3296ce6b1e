package rpc

import (
	"cmp"
	"context"
	"time"

	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/query"
	"github.com/carillon-scheduler/carillon/internal/reconcile"
	"github.com/carillon-scheduler/carillon/internal/shard"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/schedule"
)

const (
	defaultStuckAfter = 5 * time.Minute
	minStuckAfter     = time.Second
	maxStuckAfter     = 365 * 24 * time.Hour
)

// reconcileService implements ReconcileService.
type reconcileService struct {
	shards   shard.Source
	clock    timeSource
	calendar *schedule.Calendar
}

func (s *reconcileService) reconcile(ctx context.Context, req *carillonv1.ReconcileRequest) (*carillonv1.ReconcileResponse, error) {
	var v violations
	limit := v.pageSize(req.PageSize)
	q := v.reconcileQuery(req, s.clock.NowMS())
	if err := v.err(); err != nil {
		return nil, err
	}
	q.Calendar, q.Access = s.calendar, readAccess{callerOf(ctx)}
	return query.Reconcile(ctx, s.shards, q, query.Paging{Token: req.PageToken, Limit: limit})
}

// reconcileQuery validates a request. The result's ToMS is that of the request, which may be 0 or in the future.
func (v *violations) reconcileQuery(req *carillonv1.ReconcileRequest, nowMS int64) reconcile.Query {
	v.optionalName("tenant", req.Tenant)
	v.optionalName("queue", req.Queue)
	v.optionalName("job_id", req.JobId)
	q := reconcile.Query{
		FromMS: v.instant("from", req.From, nowMS), ToMS: v.instant("to", req.To, nowMS),
		Tenant: req.Tenant, Queue: req.Queue, JobID: req.JobId, NowMS: nowMS, MinRetentionMS: minRetention.Milliseconds(),
		StuckAfterMS: v.duration("stuck_after", req.StuckAfter, defaultStuckAfter, minStuckAfter, maxStuckAfter),
	}
	switch {
	case req.From == nil:
		v.add("from", "is required")
	case q.ToMS != 0 && q.ToMS < q.FromMS:
		v.add("to", "is before from")
	case q.FromMS > nowMS && req.PageToken == "":
		v.add("from", "is in the future; only past occurrences can be checked")
	}
	return q
}

// readAccess implements reconcile.Access with the grants of a call.
type readAccess struct{ caller *callerState }

func (a readAccess) MayReadTenant(tenant string) bool { return a.caller.mayRead(tenant, access.Any) }

func (a readAccess) MayRead(tenant, queue string) bool {
	return a.caller.mayRead(tenant, cmp.Or(queue, access.All))
}
