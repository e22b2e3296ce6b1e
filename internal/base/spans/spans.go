// Package spans holds what the server's packages share to record OpenTelemetry spans. It uses only the OpenTelemetry API; the command
// line provides the SDK. A context without a recording span costs one lookup and no allocation. All functions are safe for concurrent use.
package spans

import (
	"context"
	"net/http"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"
)

// scope is the instrumentation scope of all the server's spans.
const scope = "github.com/carillon-scheduler/carillon"

// Tracer returns the server's tracer. provider is a public option, so it may be nil, and the tracer then records nothing.
func Tracer(provider trace.TracerProvider) trace.Tracer {
	if provider == nil {
		return noop.Tracer{}
	}
	return provider.Tracer(scope)
}

// IsNoop reports whether t never records. Starting a span allocates even then, so hot paths skip it.
func IsNoop(t trace.Tracer) bool {
	_, ok := t.(noop.Tracer)
	return ok
}

// Recording reports whether ctx has a span that is being recorded.
func Recording(ctx context.Context) bool { return trace.SpanFromContext(ctx).IsRecording() }

// Child starts a child of the span in ctx. Callers on a hot path check Recording first.
func Child(ctx context.Context, name string, opts ...trace.SpanStartOption) (context.Context, trace.Span) {
	return trace.SpanFromContext(ctx).TracerProvider().Tracer(scope).Start(ctx, name, opts...)
}

// Inject writes the trace context of ctx to the W3C Trace Context headers.
func Inject(ctx context.Context, header http.Header) {
	propagation.TraceContext{}.Inject(ctx, propagation.HeaderCarrier(header))
}

// Extract returns ctx with the trace context in header as its remote parent. It ignores malformed headers.
func Extract(ctx context.Context, header http.Header) context.Context {
	return propagation.TraceContext{}.Extract(ctx, propagation.HeaderCarrier(header))
}

// InJob returns the trace context in a job's headers, which is invalid if they have none.
func InJob(headers map[string]string) trace.SpanContext {
	return trace.SpanContextFromContext(propagation.TraceContext{}.Extract(context.Background(), propagation.MapCarrier(headers)))
}
