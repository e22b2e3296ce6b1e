package serve

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/go-logr/logr"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
	"golang.org/x/time/rate"

	"github.com/carillon-scheduler/carillon/internal/base/panics"
)

// This file exports a server's traces as the standard OpenTelemetry environment variables say.

// flushTimeout limits how long an unreachable collector delays the end of the process.
const flushTimeout = 5 * time.Second

// sdkVerbosity hides all of the SDK's messages but its errors, as its own logger does.
const sdkVerbosity = 4

// guardedExporter keeps a panic in an exporter, which runs on a goroutine of the SDK, from ending the process.
type guardedExporter struct {
	sdktrace.SpanExporter
	logger *slog.Logger
}

func (e guardedExporter) ExportSpans(ctx context.Context, spans []sdktrace.ReadOnlySpan) error {
	return panics.Catch(e.logger, func() error { return e.SpanExporter.ExportSpans(ctx, spans) })
}

// tracedServer describes the process in its traces, unless the environment overrides it.
type tracedServer struct {
	Node, Version string
}

// startTracing returns a provider that exports spans in the background, and a function that sends the remaining ones and stops it. If the
// environment does not ask for traces, the provider is nil and nothing is started. An error names the variable that is wrong.
// Start rewrites the process's OTEL_ variables into the forms that the SDK supports.
func startTracing(ctx context.Context, server tracedServer, logger *slog.Logger) (_ trace.TracerProvider, stop func(), err error) {
	protocol, err := readEnvironment(logger)
	if err != nil || protocol == "" {
		return nil, func() {}, err
	}
	// The SDK's own logger writes to standard error, and would wait for its reader.
	otel.SetLogger(logr.FromSlogHandler(logger.With("component", "opentelemetry").Handler()).V(sdkVerbosity))
	res, err := resource.New(ctx, resource.WithTelemetrySDK(), resource.WithHost(), resource.WithAttributes(
		attribute.String("service.name", "carillon"),
		attribute.String("service.version", server.Version),
		attribute.String("service.instance.id", server.Node),
	), resource.WithFromEnv())
	if err != nil {
		logger.Warn("ignoring some attributes of the traces; OTEL_RESOURCE_ATTRIBUTES must be a list such as a=1,b=2", "error", err)
		lookup("OTEL_RESOURCE_ATTRIBUTES").set("") // res has the valid ones, and the provider would report the others again
	}
	exporter, err := newExporter(ctx, protocol)
	if err != nil {
		return nil, nil, fmt.Errorf("check the OTEL_EXPORTER_OTLP variables: %w", err)
	}
	// The SDK reports failures only to its global handler, and does so for every batch.
	occasionally := &rate.Sometimes{Interval: time.Minute}
	otel.SetErrorHandler(otel.ErrorHandlerFunc(func(err error) {
		occasionally.Do(func() { logger.Warn("traces could not be exported", "error", err) })
	}))
	// The batcher drops spans when its queue is full, so a slow collector never delays a call.
	provider := sdktrace.NewTracerProvider(sdktrace.WithResource(res), sdktrace.WithBatcher(guardedExporter{exporter, logger}))
	logger.Info("exporting traces", "protocol", protocol)
	return provider, func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTimeout)
		defer cancel()
		if err := provider.Shutdown(ctx); err != nil {
			logger.Warn("the last traces could not be exported", "error", err)
		}
	}, nil
}
