package rpc

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"
	"strconv"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/reconcile"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
	"github.com/carillon-scheduler/carillon/schedule"
)

const (
	defaultStuckAfter = 5 * time.Minute
	minStuckAfter     = time.Second
	maxStuckAfter     = 365 * 24 * time.Hour
	// maxReconcileWork and maxReconcileTime end a page of Reconcile. Work is counted in rows and cron occurrences.
	maxReconcileWork = 50_000
	maxReconcileTime = 2 * time.Second
)

// reconcileService implements ReconcileService.
type reconcileService struct {
	shards   shardReader
	clock    timeSource
	calendar *schedule.Calendar
}

func (s *server) reconcileMethods(b Backend) []*method {
	api := &reconcileService{shards: b, clock: b, calendar: s.services.schedules.eval.calendar}
	return []*method{unary(s, carillonv1connect.ReconcileServiceReconcileProcedure, maxOtherBytes, api.reconcile)}
}

func (s *reconcileService) reconcile(ctx context.Context, req *carillonv1.ReconcileRequest) (*carillonv1.ReconcileResponse, error) {
	var v violations
	limit := v.pageSize(req.PageSize)
	query := v.reconcileQuery(req, s.clock.NowMS())
	if err := v.err(); err != nil {
		return nil, err
	}
	query.Calendar, query.Access = s.calendar, readAccess{callOf(ctx)}
	shards := s.shards.Shards()
	if req.Tenant != "" && req.JobId != "" {
		shards = []uint32{s.shards.ShardOf(req.Tenant, req.JobId)}
	}
	list := listID("reconcile", req.Tenant, req.Queue, req.JobId, strconv.FormatInt(query.FromMS, 10), strconv.FormatInt(query.ToMS, 10),
		strconv.FormatInt(query.StuckAfterMS, 10))
	at := reconcileToken{shard: shards[0], toMS: min(cmp.Or(query.ToMS, query.NowMS), query.NowMS)}
	if req.PageToken != "" {
		var ok bool
		if at, ok = parseReconcileToken(req.PageToken, list); !ok || !slices.Contains(shards, at.shard) {
			return nil, invalidField("page_token", "is malformed or belongs to a request with different fields")
		}
	}
	// This node's clock may be slightly behind that of the node that served the first page.
	query.ToMS, query.NowMS = at.toMS, max(query.NowMS, at.toMS)

	deadline := time.Now().Add(maxReconcileTime)
	page := reconcile.NewPage(query, reconcile.Limits{
		Work: maxReconcileWork, Gaps: limit, OutOfTime: func() bool { return ctx.Err() != nil || time.Now().After(deadline) },
	})
	next, err := s.fill(ctx, page, shards[slices.Index(shards, at.shard):], at, req.PageToken == "")
	if err != nil {
		return nil, err
	}
	res := page.Report()
	res.From, res.To = timeOf(query.FromMS), timeOf(query.ToMS)
	if next != nil {
		res.NextPageToken = next.encode(list)
	}
	return res, nil
}

// fill checks shards in order until the page is full. It returns where to continue, or nil at the end.
func (s *reconcileService) fill(
	ctx context.Context, page *reconcile.Page, shards []uint32, at reconcileToken, isFirstPage bool,
) (*reconcileToken, error) {
	for i, shard := range shards {
		if i > 0 {
			if at.shard, at.cursor = shard, (reconcile.Cursor{}); page.Full() {
				return &at, nil
			}
		}
		var next *reconcile.Cursor
		err := s.shards.View(ctx, shard, false, func(r fsm.Reader) (err error) {
			if isFirstPage && i == 0 {
				page.CheckDeletedTenants(r)
			}
			next, err = page.CheckShard(r, at.cursor)
			return err
		})
		if err != nil {
			return nil, err
		}
		if next != nil {
			at.cursor = *next
			return &at, nil
		}
	}
	return nil, nil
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
type readAccess struct{ call *call }

func (a readAccess) MayReadTenant(tenant string) bool { return a.call.mayRead(tenant, access.Any) }

func (a readAccess) MayRead(tenant, queue string) bool {
	return a.call.mayRead(tenant, cmp.Or(queue, access.All))
}

// reconcileToken says where the next page starts. It includes the end of the range, which the first page determines.
type reconcileToken struct {
	shard  uint32
	toMS   int64
	cursor reconcile.Cursor
}

func (t reconcileToken) encode(list uint64) string {
	return pageToken{list: list, shard: t.shard, cursor: t.cursor.Append(binary.BigEndian.AppendUint64(nil, uint64(t.toMS)))}.String()
}

func parseReconcileToken(s string, list uint64) (t reconcileToken, ok bool) {
	token, err := parsePageToken(s, list)
	if err != nil || len(token.cursor) < 8 {
		return t, false
	}
	t.shard, t.toMS = token.shard, int64(binary.BigEndian.Uint64(token.cursor))
	t.cursor, err = reconcile.ParseCursor(token.cursor[8:])
	return t, err == nil && t.toMS > 0 && t.toMS <= maxReconcileToMS
}

// maxReconcileToMS is the end of the year 9999, the last valid timestamp.
const maxReconcileToMS = 253_402_300_799_999
