package client

import (
	"context"
	"iter"

	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// ListAuditRecords iterates over the audit records that match the request's filters,
// newest first, paging like [Client.ListJobs]. It needs the admin role.
func (c *Client) ListAuditRecords(
	ctx context.Context, req *carillonv1.ListAuditRecordsRequest,
) iter.Seq2[*carillonv1.AuditRecord, error] {
	req = proto.CloneOf(req)
	return pages(req.GetPageToken(), func(token string) ([]*carillonv1.AuditRecord, string, error) {
		req.PageToken = token
		res, err := unary(ctx, c, idempotent, c.audit.ListAuditRecords, req)
		return res.GetRecords(), res.GetNextPageToken(), err
	})
}
