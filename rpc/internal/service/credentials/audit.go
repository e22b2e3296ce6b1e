package credentials

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/hex"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// This file implements AuditService: it lists audit records.

const (
	// maxAuditFilterBytes is the length of the longest stored target, plus a final "*".
	maxAuditFilterBytes = 1024 + 1
	// unboundedMS is beyond every valid timestamp.
	unboundedMS = 1 << 60
)

// Audit has a method for each call. It is safe for concurrent use.
type Audit struct{ Reader backend.AuditReader }

func (s *Audit) ListAuditRecords(
	ctx context.Context, req *carillonv1.ListAuditRecordsRequest,
) (*carillonv1.ListAuditRecordsResponse, error) {
	query, err := auditQuery(req)
	if err != nil {
		return nil, err
	}
	records, next, err := s.Reader.ListAudit(ctx, query)
	if err != nil {
		return nil, err
	}
	// A position in the audit log belongs to no shard and no filter, so its token is the bare key, which every release accepts.
	res := &carillonv1.ListAuditRecordsResponse{NextPageToken: base64.RawURLEncoding.EncodeToString(next)}
	for _, rec := range records {
		res.Records = append(res.Records, &carillonv1.AuditRecord{
			Id: hex.EncodeToString(rec.Id), Time: convert.Time(rec.AtMs), Actor: rec.Actor, Address: rec.Address,
			Category: carillonv1.AuditCategory(rec.Category), Action: rec.Action, Target: rec.Target, Detail: rec.Detail,
			Outcome: cmp.Or(rec.Outcome, "unknown"), RequestId: rec.RequestId, Node: rec.Node, Count: rec.Count,
		})
	}
	return res, nil
}

// auditQuery validates and translates a request.
func auditQuery(req *carillonv1.ListAuditRecordsRequest) (backend.AuditQuery, error) {
	var v validate.Violations
	q := backend.AuditQuery{
		SinceMS: v.TimeBound("since", req.Since, -unboundedMS), UntilMS: v.TimeBound("until", req.Until, unboundedMS),
		Actor: req.Actor, Target: req.Target, Category: int32(req.Category), Limit: v.PageSize(req.PageSize),
	}
	if q.SinceMS > q.UntilMS {
		v.Add("since", "is later than until")
	}
	v.Text("actor", req.Actor, maxAuditFilterBytes)
	v.Text("target", req.Target, maxAuditFilterBytes)
	if req.PageToken != "" {
		var err error
		if q.Cursor, err = base64.RawURLEncoding.DecodeString(req.PageToken); err != nil || !keys.IsAudit(q.Cursor) {
			v.Add("page_token", "is not the next_page_token of a list of audit records")
		}
	}
	return q, v.Err()
}
