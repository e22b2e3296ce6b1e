package transport

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
)

// Nested makes a call from within the handler of another, for the same caller. It is authorized, audited and redacted as a request is,
// but has no span, metrics or page limit of its own. A handler may make several concurrently, while it does not use its own call or caller.
func (s *Server) Nested(ctx context.Context, req proto.Message, purpose call.Purpose) (outcome call.Outcome) {
	m := s.byRequest[proto.MessageName(req)]
	c := call.From(ctx).Nested(string(m.schema.Name()), m.facts.CallFacts)
	defer func() {
		if p := recover(); p != nil {
			outcome = call.Outcome{Err: s.panicked(ctx, m.procedure, p)}
		}
	}()
	res, err := m.nested(guard.BeginNested(ctx, c, purpose), req)
	if err == nil {
		return call.Outcome{Response: res, Warnings: c.Warnings}
	}
	if apiErr, known := apierror.From(err); !known {
		s.logInternalError(ctx, m.procedure, err)
		err = apiErr
	}
	return call.Outcome{Err: err}
}

// ReserveNested charges the request of ctx for its response so far and for some concurrent nested calls, instead of its earlier page. It
// reports whether the budget allowed it. Each call may read a job with the largest payload. The first is free, like a request's own read.
func (s *Server) ReserveNested(ctx context.Context, responseBytes, calls int) bool {
	c, ok := ctx.Value(exchangeKey{}).(*exchange)
	if !ok { // the handler was called directly
		return true
	}
	if c.page.budget == nil { // the call has no page
		c.page = s.newPageMemory(c, call.TierPage)
	}
	size := responseBytes*pageCopies + (calls-1)*(s.cfg.MaxPayloadBytes+unchargedPageBytes)
	return c.page.budget.Resize(&c.page.charge, int64(size), c.page.tier)
}
