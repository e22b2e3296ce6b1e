package serve

import (
	"bytes"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

// setEnvironment replaces all OpenTelemetry variables with the given NAME=value pairs.
func setEnvironment(t *testing.T, pairs ...string) {
	t.Helper()
	for _, pair := range os.Environ() {
		if name, _, _ := strings.Cut(pair, "="); strings.HasPrefix(name, "OTEL_") {
			t.Setenv(name, "") // restores it after the test
			if err := os.Unsetenv(name); err != nil {
				t.Fatal(err)
			}
		}
	}
	for _, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		t.Setenv(name, value)
	}
}

// collector starts a server that responds to every export with status, and returns the variable that points at it.
func collector(t *testing.T, status int) (endpoint string, exports *atomic.Int32) {
	exports = new(atomic.Int32)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		exports.Add(1)
		w.WriteHeader(status)
	}))
	t.Cleanup(server.Close)
	return "OTEL_EXPORTER_OTLP_ENDPOINT=" + server.URL, exports
}

func TestTracingIsOffUnlessItIsAskedFor(t *testing.T) {
	endpoint, _ := collector(t, http.StatusOK)
	for _, pairs := range [][]string{
		nil,
		{"OTEL_SERVICE_NAME=jobs", "OTEL_TRACES_SAMPLER=unknown"},
		{endpoint, "OTEL_SDK_DISABLED=TRUE"},
		{endpoint, "OTEL_TRACES_EXPORTER=none", "OTEL_EXPORTER_OTLP_PROTOCOL=http/json"},
	} {
		setEnvironment(t, pairs...)
		provider, stop, err := startTracing(t.Context(), tracedServer{}, slog.New(slog.DiscardHandler))
		if err != nil || provider != nil {
			t.Fatalf("%v: provider %v, error %v", pairs, provider, err)
		}
		stop()
	}
}

func TestTheVariablesChooseTheProtocol(t *testing.T) {
	endpoint, _ := collector(t, http.StatusOK)
	for _, c := range []struct {
		pairs []string
		want  string
	}{
		{[]string{endpoint}, protocolHTTP},
		{[]string{"OTEL_TRACES_EXPORTER=otlp"}, protocolHTTP},
		{[]string{endpoint, "OTEL_EXPORTER_OTLP_PROTOCOL=grpc"}, protocolGRPC},
		{[]string{endpoint, "OTEL_EXPORTER_OTLP_PROTOCOL=grpc", "OTEL_EXPORTER_OTLP_TRACES_PROTOCOL=http/protobuf"}, protocolHTTP},
	} {
		setEnvironment(t, c.pairs...)
		if got, err := readEnvironment(slog.New(slog.DiscardHandler)); err != nil || got != c.want {
			t.Errorf("%v: %q, %v; want %q", c.pairs, got, err, c.want)
		}
	}
}

func TestABadSettingIsNamedWithoutRevealingSecrets(t *testing.T) {
	endpoint, _ := collector(t, http.StatusOK)
	empty := filepath.Join(t.TempDir(), "empty.pem")
	if err := os.WriteFile(empty, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for pair, want := range map[string]string{
		"OTEL_EXPORTER_OTLP_ENDPOINT=localhost:4318":          "must be an http or https URL",
		"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=http://a:secret@": "must be an http or https URL",
		"OTEL_EXPORTER_OTLP_HEADERS=a=1,Bearer secret":        "entry 2",
		"OTEL_EXPORTER_OTLP_TRACES_HEADERS=a=secret%":         "entry 1",
		"OTEL_EXPORTER_OTLP_CERTIFICATE=" + empty:             "contains no PEM certificate",
		"OTEL_EXPORTER_OTLP_CLIENT_KEY=" + empty:              "must be set together",
	} {
		setEnvironment(t, endpoint, "OTEL_TRACES_SAMPLER=traceidratio", pair)
		name, _, _ := strings.Cut(pair, "=")
		_, _, err := startTracing(t.Context(), tracedServer{}, slog.New(slog.DiscardHandler))
		if err == nil || !strings.Contains(err.Error(), name) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v; want its name and %q", pair, err, want)
		}
	}
}

func TestAFailingCollectorIsLoggedOnce(t *testing.T) {
	endpoint, exports := collector(t, http.StatusForbidden)
	setEnvironment(t, endpoint, "OTEL_BSP_MAX_EXPORT_BATCH_SIZE=1")
	var log bytes.Buffer
	provider, stop, err := startTracing(t.Context(), tracedServer{}, slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		_, span := provider.Tracer("test").Start(t.Context(), "call")
		span.End()
	}
	stop()
	if exports.Load() != 3 || strings.Count(log.String(), "403 Forbidden") != 1 {
		t.Errorf("%d exports, and the log is:\n%s", exports.Load(), &log)
	}
}

// exportOneSpan returns the log of a server that starts, records a span if tracing is on, and stops.
func exportOneSpan(t *testing.T) string {
	t.Helper()
	var log bytes.Buffer
	provider, stop, err := startTracing(t.Context(), tracedServer{}, slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Error(err)
		return ""
	}
	if provider != nil {
		_, span := provider.Tracer("test").Start(t.Context(), "call")
		span.End()
	}
	stop()
	return log.String()
}

func TestAnUnsupportedSettingIsIgnoredWithAWarning(t *testing.T) {
	endpoint, exports := collector(t, http.StatusOK)
	for pair, want := range map[string]struct{ exports, warnings int }{
		"OTEL_TRACES_EXPORTER=otlp,console":     {1, 1},
		"OTEL_TRACES_EXPORTER=console, OTLP,":   {1, 1},
		"OTEL_TRACES_EXPORTER=zipkin":           {0, 1},
		"OTEL_SDK_DISABLED=1":                   {1, 1},
		"OTEL_EXPORTER_OTLP_PROTOCOL=http/json": {1, 1},
		"OTEL_EXPORTER_OTLP_COMPRESSION=zstd":   {1, 1},
		"OTEL_EXPORTER_OTLP_COMPRESSION=GZIP":   {1, 0},
		"OTEL_EXPORTER_OTLP_HEADERS=a=1,":       {1, 0},
		"OTEL_EXPORTER_OTLP_TIMEOUT=0":          {1, 0},
		"OTEL_EXPORTER_OTLP_TIMEOUT=10s":        {1, 1},
		"OTEL_EXPORTER_OTLP_TRACES_TIMEOUT=-1":  {1, 1},
		"OTEL_BSP_EXPORT_TIMEOUT=0":             {1, 0},
		"OTEL_BSP_SCHEDULE_DELAY=0":             {1, 1},
		"OTEL_BSP_MAX_QUEUE_SIZE=0":             {1, 1},
		"OTEL_TRACES_SAMPLER=jaeger_remote":     {1, 1},
		"OTEL_TRACES_SAMPLER_ARG=10":            {1, 1},
		"OTEL_RESOURCE_ATTRIBUTES=production":   {1, 1},
	} {
		setEnvironment(t, endpoint, "OTEL_TRACES_SAMPLER=traceidratio", pair)
		name, _, _ := strings.Cut(pair, "=")
		log := exportOneSpan(t)
		if n := int(exports.Swap(0)); n != want.exports || strings.Count(log, "WARN") != want.warnings || strings.Count(log, name) != want.warnings {
			t.Errorf("%s: %d exports, want %+v:\n%s", pair, n, want, log)
		}
	}
}
