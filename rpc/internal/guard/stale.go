package guard

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/warning"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
)

// A stale read must work without a majority, so neither its authorization nor its audit record may depend on one.

// staleAuditTimeout limits how long a stale read waits for its audit record.
const staleAuditTimeout = time.Second

// stalenessOf reports whether req allows stale reads, and their maximum age or 0.
func stalenessOf(req proto.Message) (isStale bool, limit time.Duration) {
	r, ok := req.(interface {
		GetStale() bool
		GetMaxStaleness() *durationpb.Duration
	})
	if !ok {
		return false, 0
	}
	return r.GetStale() || r.GetMaxStaleness() != nil, r.GetMaxStaleness().AsDuration()
}

// needsPayloads reports whether protected fields are the purpose of a read. Clients would take their absence for an empty log or result.
func needsPayloads(req proto.Message) bool {
	_, isLogs := req.(*v1.GetExecutionLogsRequest)
	return isLogs || call.WaitsForResult(req)
}

// recordPayloadRead records that res has protected fields of some items. If that is impossible, it removes them from the response
// to a stale read, or to a change that has already been made. Any other call fails.
func (c *Caller) recordPayloadRead(ctx context.Context, r Rule, req, res proto.Message, items int) error {
	isStale, _ := stalenessOf(req)
	mayWithhold := isStale && !needsPayloads(req) && c.searched == 0 // redaction cannot hide what a search has matched
	if mayWithhold {
		timeout := staleAuditTimeout
		if deadline, ok := ctx.Deadline(); ok {
			timeout = min(timeout, time.Until(deadline)/2)
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	read := c.action(access.CategoryPayloadRead)
	read.Detail = fmt.Sprintf("items=%d", items)
	if err := c.recordEffect(ctx, read); err == nil || !mayWithhold && r.category != access.CategoryChange {
		return err
	}
	call.WarnOfState(ctx, warning.PayloadWithheld, "payloads, headers, results and error text are withheld, because reading them "+
		"cannot be recorded in the audit log now; read them again when the cluster accepts writes")
	f := filter{caller: c, redactPrivileged: true}
	return f.response(res)
}
