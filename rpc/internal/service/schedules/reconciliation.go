package schedules

import (
	"cmp"
	"context"
	"time"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/shard/reads"
	"github.com/carillon-scheduler/carillon/shard/reconcile"
)

// This file implements ReconcileService: it compares schedules with their recorded outcomes.

const (
	defaultStuckAfter = 5 * time.Minute
	MinStuckAfter     = time.Second
	MaxStuckAfter     = 365 * 24 * time.Hour
)

// Reconciliation has a method for each call. It is safe for concurrent use.
type Reconciliation struct {
	Shards   shard.Source
	Clock    backend.Clock
	Calendar *schedule.Calendar
}

func (s *Reconciliation) Reconcile(ctx context.Context, req *carillonv1.ReconcileRequest) (*carillonv1.ReconcileResponse, error) {
	var v validate.Violations
	limit := v.PageSize(req.PageSize)
	q := parseQuery(&v, req, s.Clock.NowMS())
	if err := v.Err(); err != nil {
		return nil, err
	}
	q.Calendar, q.Access = s.Calendar, readAccess{guard.CallerOf(ctx)}
	return reads.Reconcile(ctx, s.Shards, q, reads.Paging{Token: req.PageToken, Limit: limit})
}

// parseQuery validates a request. The result's ToMS is that of the request, which may be 0 or in the future.
func parseQuery(v *validate.Violations, req *carillonv1.ReconcileRequest, nowMS int64) reconcile.Query {
	v.OptionalName("tenant", req.Tenant)
	v.OptionalName("queue", req.Queue)
	v.OptionalName("job_id", req.JobId)
	q := reconcile.Query{
		FromMS: v.Instant("from", req.From, nowMS), ToMS: v.Instant("to", req.To, nowMS),
		Tenant: req.Tenant, Queue: req.Queue, JobID: req.JobId, NowMS: nowMS, MinRetentionMS: limits.MinRetention.Milliseconds(),
		StuckAfterMS: v.Duration("stuck_after", req.StuckAfter, defaultStuckAfter, MinStuckAfter, MaxStuckAfter),
	}
	switch {
	case req.From == nil:
		v.Add("from", "is required")
	case q.ToMS != 0 && q.ToMS < q.FromMS:
		v.Add("to", "is before from")
	case q.FromMS > nowMS && req.PageToken == "":
		v.Add("from", "is in the future; only past occurrences can be checked")
	}
	return q
}

// readAccess implements reconcile.Access with the grants of a call.
type readAccess struct{ caller *guard.Caller }

func (a readAccess) MayReadTenant(tenant string) bool { return a.caller.MayRead(tenant, access.Any) }

func (a readAccess) MayRead(tenant, queue string) bool {
	return a.caller.MayRead(tenant, cmp.Or(queue, access.All))
}
