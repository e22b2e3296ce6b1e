// Package jobtrace stores a caller's trace context in a job. Packages client and sqljobs call it. It keeps no state.
package jobtrace

import (
	"context"
	"maps"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// With returns a one-shot job with the trace context of ctx added to its headers,
// unless it already has one. Recurring jobs are left alone, because years of
// executions would otherwise belong to one trace. A repeated create may carry
// different trace headers; the server does not treat that as a conflict.
func With(ctx context.Context, job *carillonv1.JobSpec) *carillonv1.JobSpec {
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
	propagation.TraceContext{}.Inject(ctx, propagation.MapCarrier(headers))
	with := proto.CloneOf(job)
	with.Headers = headers
	return with
}
