package serve

import (
	"context"
	"log/slog"
	"strings"
	"testing"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
)

type panickingExporter struct{}

func (panickingExporter) ExportSpans(context.Context, []sdktrace.ReadOnlySpan) error { panic("broken") }
func (panickingExporter) Shutdown(context.Context) error                             { return nil }

func TestAPanickingExporterOnlyLosesItsSpans(t *testing.T) {
	var log strings.Builder
	exporter := guardedExporter{panickingExporter{}, slog.New(slog.NewTextHandler(&log, nil))}
	provider := sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter))
	_, span := provider.Tracer("test").Start(t.Context(), "call")
	span.End()
	err := provider.Shutdown(t.Context())
	if err != nil || !strings.Contains(log.String(), "recovered from a panic") {
		t.Errorf("the shutdown returned %v after this log:\n%s", err, &log)
	}
}
