package reads

import (
	"cmp"
	"context"
	"encoding/binary"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/reconcile"
)

const (
	// maxReconcileWork and maxReconcileTime end a page of Reconcile. Work is counted in rows and cron occurrences.
	maxReconcileWork = 50_000
	maxReconcileTime = 2 * time.Second
	// maxReconcileToMS is the end of the year 9999, the last valid timestamp.
	maxReconcileToMS = 253_402_300_799_999
)

// Reconcile checks one shard after another until the page is full. q.ToMS may be 0 or in the future: the first page then ends the
// range at q.NowMS, and the tokens carry that end.
func Reconcile(ctx context.Context, s shard.Source, q reconcile.Query, p Paging) (*carillonv1.ReconcileResponse, error) {
	list := shard.ListOf("reconcile", q.Tenant, q.Queue, q.JobID, decimal(q.FromMS), decimal(q.ToMS), decimal(q.StuckAfterMS))
	return shard.WithMap(s, func(m *shard.Map) (*carillonv1.ReconcileResponse, error) {
		walk, err := list.Resume(ctx, s, m, shardsFor(m, q.Tenant, q.JobID), p.Token)
		if err != nil {
			return nil, err
		}
		return reconcilePage(ctx, s, walk, q, p)
	})
}

func reconcilePage(ctx context.Context, v shard.Viewer, walk *shard.Walk, q reconcile.Query, p Paging) (_ *carillonv1.ReconcileResponse, err error) {
	var at reconcile.Cursor
	if q.ToMS = min(cmp.Or(q.ToMS, q.NowMS), q.NowMS); p.Token != "" {
		q.ToMS, at, err = parseReconcileKey(walk.Key(walk.Rest()[0]))
	}
	if err != nil {
		return nil, err
	}
	q.NowMS = max(q.NowMS, q.ToMS) // this node's clock may be slightly behind that of the node that served the first page
	deadline := time.Now().Add(maxReconcileTime)
	page := reconcile.NewPage(q, reconcile.Limits{
		Work: maxReconcileWork, Gaps: p.Limit, OutOfTime: func() bool { return ctx.Err() != nil || time.Now().After(deadline) },
	})
	for isFirst := true; len(walk.Rest()) > 0 && (isFirst || !page.Full()); isFirst = false {
		next, err := shard.Read(ctx, v, walk.Rest()[0], p.Stale, func(r rows.Reader) (*reconcile.Cursor, error) {
			if isFirst && p.Token == "" {
				page.CheckDeletedTenants(r)
			}
			return page.CheckShard(r, at)
		})
		if err != nil {
			return nil, err
		}
		if next != nil {
			at = *next
			break
		}
		if at, err = advanceReconcile(walk); err != nil {
			return nil, err
		}
	}
	res := page.Report()
	res.From, res.To = timeOf(q.FromMS), timeOf(q.ToMS)
	if len(walk.Rest()) > 0 {
		res.NextPageToken = walk.Token(at.Append(binary.BigEndian.AppendUint64(nil, uint64(q.ToMS))))
	}
	return res, nil
}

// advanceReconcile finishes a shard and returns the cursor in the next, which is not its start if part of its parent was checked.
func advanceReconcile(walk *shard.Walk) (at reconcile.Cursor, err error) {
	if walk.Advance(); len(walk.Rest()) > 0 {
		if key := walk.Key(walk.Rest()[0]); key != nil {
			_, at, err = parseReconcileKey(key)
		}
	}
	return at, err
}

func parseReconcileKey(key []byte) (toMS int64, at reconcile.Cursor, err error) {
	n, err := binary.Decode(key, binary.BigEndian, &toMS)
	if err == nil {
		at, err = reconcile.ParseCursor(key[n:])
	}
	if err != nil || toMS <= 0 || toMS > maxReconcileToMS {
		return 0, at, shard.ErrPageToken
	}
	return toMS, at, nil
}
