package client

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
)

// traceContext propagates the W3C Trace Context headers, traceparent and tracestate.
var traceContext propagation.TraceContext

// traceOf returns ctx with the trace context from the job's headers as the remote
// parent.
func traceOf(ctx context.Context, e *Execution) context.Context {
	if e.Headers["traceparent"] == "" {
		return ctx
	}
	return traceContext.Extract(ctx, propagation.MapCarrier(e.Headers))
}

// Tracing returns a [Middleware] that records an OpenTelemetry span for each attempt.
// The span is named after the queue and belongs to the trace in the job's headers.
// Even without this middleware, a handler's context carries that trace, so the handler
// can start its own spans in it.
func Tracing(tracer trace.Tracer) Middleware {
	return func(next Handler) Handler {
		return func(ctx context.Context, e *Execution) ([]byte, error) {
			ctx, span := tracer.Start(ctx, "run "+e.Queue, trace.WithSpanKind(trace.SpanKindConsumer), trace.WithAttributes(
				attribute.String("messaging.system", "carillon"),
				attribute.String("messaging.destination.name", e.Queue),
				attribute.String("messaging.message.id", e.ID),
				attribute.String("carillon.tenant", e.Tenant),
				attribute.String("carillon.job.id", e.JobID),
				attribute.Int("carillon.attempt", int(e.Attempt)),
			))
			defer span.End()
			result, err := next(ctx, e)
			if isFailure(err) {
				span.RecordError(err)
				span.SetStatus(codes.Error, "the attempt failed")
			}
			return result, err
		}
	}
}
