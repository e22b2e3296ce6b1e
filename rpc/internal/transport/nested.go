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
