package client

import (
	"context"
	"maps"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// traceContext propagates the W3C Trace Context headers, traceparent and tracestate.
var traceContext propagation.TraceContext

// traced returns a one-shot job with the trace context of ctx added to its headers,
// unless it already has one. Recurring jobs are left alone, because years of
// executions would otherwise belong to one trace. A repeated create may carry
// different trace headers; the server does not treat that as a conflict.
func traced(ctx context.Context, job *JobSpec) *JobSpec {
	switch job.GetSchedule().GetWhen().(type) {
	case nil, *carillonv1.Schedule_At, *carillonv1.Schedule_Delay:
	default:
		return job
	}
	if _, ok := job.GetHeaders()["traceparent"]; ok || job == nil || !trace.SpanContextFromContext(ctx).IsValid() {
		return job
	}
	headers := maps.Clone(job.GetHeaders())
	if headers == nil {
		headers = make(map[string]string, 2)
	}
	traceContext.Inject(ctx, propagation.MapCarrier(headers))
	with := proto.CloneOf(job)
	with.Headers = headers
	return with
}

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
