package node

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/carillon-scheduler/carillon/internal/httpserver"
)

// maxProbeBytes bounds the body of a request for health or metrics, which nothing reads.
const maxProbeBytes = 64 << 10

// web is the node's one port: the API, health and metrics. It answers from the start: until the node can serve it says what
// is waited for.
type web struct {
	listener net.Listener
	logger   *slog.Logger
	// handler is nil until the node can serve; waiting says why it cannot.
	handler atomic.Pointer[http.Handler]
	waiting atomic.Pointer[string]
}

// listen binds addr, so that a port in use is an error before anything else is started.
func listen(addr string, logger *slog.Logger) (*web, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w (is another server running? choose another port with --listen)", addr, err)
	}
	return &web{listener: l, logger: logger}, nil
}

// bound makes callers come by l, at most so many at once.
func (w *web) bound(l net.Listener, most int) { w.listener = newBoundListener(l, most) }

// publish writes the bound address to the data directory, for scripts that let the node choose its port.
func (w *web) publish(dir string) error {
	path := filepath.Join(dir, "address")
	if err := os.WriteFile(path+".tmp", []byte(w.listener.Addr().String()+"\n"), 0o644); err != nil {
		return fmt.Errorf("write address file: %w", err)
	}
	if err := os.Rename(path+".tmp", path); err != nil {
		return fmt.Errorf("write address file: %w", err)
	}
	return nil
}

// unpublish removes the address of an earlier start.
func unpublish(dir string) error {
	if err := os.Remove(filepath.Join(dir, "address")); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("remove address file: %w", err)
	}
	return nil
}

// open lets calls through to handler from now on.
func (w *web) open(handler http.Handler) { w.handler.Store(&handler) }

// waitFor says what the start waits for.
func (w *web) waitFor(reason string) { w.waiting.Store(&reason) }

// ServeHTTP lets nothing through before the node can serve.
func (w *web) ServeHTTP(rw http.ResponseWriter, r *http.Request) {
	if handler := w.handler.Load(); handler != nil {
		(*handler).ServeHTTP(rw, r)
		return
	}
	httpserver.Limit(http.HandlerFunc(w.serveStarting), maxProbeBytes).ServeHTTP(rw, r)
}

// serveStarting answers with what the start waits for.
func (w *web) serveStarting(rw http.ResponseWriter, r *http.Request) {
	reason := "starting"
	if waiting := w.waiting.Load(); waiting != nil {
		reason += ": " + *waiting
	}
	switch r.URL.Path {
	case "/healthz":
		writeHealth(rw, nil, "")
	case "/readyz":
		writeHealth(rw, []string{reason}, "")
	default:
		// In the form of Connect's and REST's errors; gRPC goes by the status.
		rw.Header().Set("Content-Type", "application/json")
		rw.Header().Set("Retry-After", "1")
		rw.WriteHeader(http.StatusServiceUnavailable)
		// An error here is the caller's connection, which is gone.
		_ = json.NewEncoder(rw).Encode(map[string]string{"code": "unavailable", "message": "the node is " + reason})
	}
}

// serve answers with handler, which is w or wraps it, until ctx ends, then lets calls under way finish for at most grace.
func (w *web) serve(ctx context.Context, handler http.Handler, grace time.Duration) error {
	server := httpserver.New(handler, w.logger)
	server.ConnState = trackIdle
	server.Protocols = new(http.Protocols)
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	return httpserver.Serve(ctx, server, w.listener, grace)
}

// guarded keeps web pages away from handler, unless the operator has declared the network trusted.
func guarded(handler http.Handler, cfg *Config) http.Handler {
	if cfg.Insecure {
		return handler
	}
	hosts := slices.Concat([]string{cfg.Listen}, cfg.Join, cfg.AllowedHosts)
	for _, p := range cfg.Peers {
		hosts = append(hosts, p.Addr)
	}
	return httpserver.Guard(handler, hosts, cfg.CORSOrigins)
}

// routes puts health and metrics beside the API. It looks at whole paths, unlike http.ServeMux, which redirects those with
// "." and ".." in them: the ids of jobs may be just that. note is what health is to tell besides.
func routes(api http.Handler, registry *prometheus.Registry, ready func() []string, note string) http.Handler {
	probes := map[string]http.Handler{
		"/healthz": http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { writeHealth(w, nil, note) }),
		"/readyz":  http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { writeHealth(w, ready(), note) }),
		"/metrics": promhttp.HandlerFor(registry, promhttp.HandlerOpts{ErrorHandling: promhttp.ContinueOnError}),
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if probe := probes[r.URL.Path]; probe != nil && (r.Method == http.MethodGet || r.Method == http.MethodHead) {
			httpserver.Limit(probe, maxProbeBytes).ServeHTTP(w, r)
			return
		}
		api.ServeHTTP(w, r) // it applies the limits of each method itself
	})
}

// writeHealth answers 200, or 503 with the reasons.
func writeHealth(w http.ResponseWriter, reasons []string, note string) {
	w.Header().Set("Content-Type", "application/json")
	status := "ok"
	if len(reasons) > 0 {
		status = "unavailable"
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	// An error here is the caller's connection, which is gone.
	_ = json.NewEncoder(w).Encode(struct {
		Status  string   `json:"status"`
		Reasons []string `json:"reasons,omitempty"`
		Note    string   `json:"note,omitempty"`
	}{status, reasons, note})
}
