package route

import (
	"context"
	"maps"
	"net/http"

	"connectrpc.com/connect/v2"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/carillon-scheduler/carillon/internal/base/spans"
	"github.com/carillon-scheduler/carillon/shard"
)

// traced calls propose, within a child span if the call that the commands belong to is being traced.
func traced(
	ctx context.Context, name string, kind trace.SpanKind, cmds []shard.Command, propose func(context.Context) []shard.Outcome,
) []shard.Outcome {
	if !spans.Recording(ctx) {
		return propose(ctx)
	}
	ctx, span := spans.Child(ctx, name, trace.WithSpanKind(kind), trace.WithAttributes(attribute.Int("carillon.commands", len(cmds))))
	defer span.End()
	if len(cmds) == 1 {
		span.SetAttributes(attribute.Int64("carillon.shard", int64(cmds[0].Shard)))
	}
	outcomes := propose(ctx)
	for i := range outcomes {
		// These errors come from replicas and peers. A rejection by the state machine, which may quote the request, is a result.
		if err := outcomes[i].Err; err != nil {
			span.SetStatus(codes.Error, err.Error())
			break
		}
	}
	return outcomes
}

// continueTrace starts the span of a call from another node, if both nodes are recording the trace. The caller must call end.
func (s *server) continueTrace(ctx context.Context, name string) (_ context.Context, end func()) {
	if spans.IsNoop(s.cfg.Tracer) {
		return ctx, func() {}
	}
	info, isHTTP := connect.CallInfoForServerContext(ctx)
	if !isHTTP || !info.RequestHeader().Has("Traceparent") {
		return ctx, func() {}
	}
	header := maps.Collect(info.RequestHeader().All())
	ctx, span := s.cfg.Tracer.Start(spans.Extract(ctx, header), name, trace.WithSpanKind(trace.SpanKindServer))
	return ctx, func() { span.End() }
}

// withTraceHeaders returns a context whose calls to other nodes carry the trace, if it is being recorded.
func withTraceHeaders(ctx context.Context) context.Context {
	if !spans.Recording(ctx) {
		return ctx
	}
	header := http.Header{}
	spans.Inject(ctx, header)
	ctx, info := connect.NewClientContext(ctx)
	for name, values := range header {
		info.RequestHeader().SetValues(name, values)
	}
	return ctx
}
