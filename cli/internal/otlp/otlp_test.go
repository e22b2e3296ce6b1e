package otlp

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
		provider, stop, err := Start(t.Context(), Server{}, slog.New(slog.DiscardHandler))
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
		if got, err := readEnvironment(); err != nil || got != c.want {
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
		"OTEL_SDK_DISABLED=1":                                 "must be true or false",
		"OTEL_TRACES_EXPORTER=zipkin":                         `must be otlp or none, is "zipkin"`,
		"OTEL_EXPORTER_OTLP_PROTOCOL=http/json":               "must be grpc or http/protobuf",
		"OTEL_EXPORTER_OTLP_ENDPOINT=localhost:4318":          "must be an http or https URL",
		"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT=http://a:secret@": "must be an http or https URL",
		"OTEL_EXPORTER_OTLP_HEADERS=a=1,Bearer secret":        "entry 2",
		"OTEL_EXPORTER_OTLP_TRACES_HEADERS=a=secret%":         "entry 1",
		"OTEL_EXPORTER_OTLP_COMPRESSION=zstd":                 "must be gzip or none",
		"OTEL_EXPORTER_OTLP_TIMEOUT=10s":                      "milliseconds",
		"OTEL_EXPORTER_OTLP_CERTIFICATE=" + empty:             "contains no PEM certificate",
		"OTEL_EXPORTER_OTLP_CLIENT_KEY=" + empty:              "must be set together",
		"OTEL_TRACES_SAMPLER=sometimes":                       "parentbased_traceidratio",
		"OTEL_TRACES_SAMPLER_ARG=10":                          "from 0 to 1",
		"OTEL_BSP_MAX_QUEUE_SIZE=0":                           "positive integer",
		"OTEL_RESOURCE_ATTRIBUTES=production":                 "must be a list",
	} {
		setEnvironment(t, endpoint, "OTEL_TRACES_SAMPLER=traceidratio", pair)
		name, _, _ := strings.Cut(pair, "=")
		_, _, err := Start(t.Context(), Server{}, slog.New(slog.DiscardHandler))
		if err == nil || !strings.Contains(err.Error(), name) || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v; want its name and %q", pair, err, want)
		}
	}
}

func TestAFailingCollectorIsLoggedOnce(t *testing.T) {
	endpoint, exports := collector(t, http.StatusForbidden)
	setEnvironment(t, endpoint, "OTEL_BSP_MAX_EXPORT_BATCH_SIZE=1")
	var log bytes.Buffer
	provider, stop, err := Start(t.Context(), Server{}, slog.New(slog.NewTextHandler(&log, nil)))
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
