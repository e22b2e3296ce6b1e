// Package web is the HTTP server on a node's public port. It responds from the moment the port is bound: first with what the start
// is waiting for, then with the API, the health checks and the metrics. Package node creates it and owns its goroutine.
package web

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/carillon-scheduler/carillon/internal/httpserver"
)

// maxProbeBytes bounds the body of a request for health or metrics, which nothing reads.
const maxProbeBytes = 64 << 10

// Server is the node's one port: the API, health and metrics. It answers from the start: until the node can serve it says what
// is waited for.
type Server struct {
	listener net.Listener
	logger   *slog.Logger
	// handler is nil until the node can serve; waiting says why it cannot.
	handler atomic.Pointer[http.Handler]
	waiting atomic.Pointer[string]
}

// Listen binds addr, so that a port in use is an error before anything else is started.
func Listen(addr string, logger *slog.Logger) (*Server, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w (is another server running? choose another port with --listen)", addr, err)
	}
	return &Server{listener: l, logger: logger}, nil
}

// Limit makes callers come by l, at most so many at once.
func (w *Server) Limit(l net.Listener, most int) { w.listener = newBoundListener(l, most) }

// Open lets calls through to handler from now on.
func (w *Server) Open(handler http.Handler) { w.handler.Store(&handler) }

// WaitFor says what the start waits for.
func (w *Server) WaitFor(reason string) { w.waiting.Store(&reason) }

// ServeHTTP lets nothing through before the node can serve.
func (w *Server) ServeHTTP(rw http.ResponseWriter, r *http.Request) {
	if handler := w.handler.Load(); handler != nil {
		(*handler).ServeHTTP(rw, r)
		return
	}
	httpserver.Limit(http.HandlerFunc(w.serveStarting), maxProbeBytes).ServeHTTP(rw, r)
}

// serveStarting answers with what the start waits for.
func (w *Server) serveStarting(rw http.ResponseWriter, r *http.Request) {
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

// Serve answers with handler, which is w or wraps it, until ctx ends, then lets calls under way finish for at most grace.
func (w *Server) Serve(ctx context.Context, handler http.Handler, grace time.Duration) error {
	server := httpserver.New(handler, w.logger)
	server.ConnState = trackIdle
	server.Protocols = new(http.Protocols)
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	return httpserver.Serve(ctx, server, w.listener, grace)
}

// Routes puts health and metrics beside the API. It looks at whole paths, unlike http.ServeMux, which redirects those with
// "." and ".." in them: the ids of jobs may be just that. note is what health is to tell besides.
func Routes(api http.Handler, registry *prometheus.Registry, ready func() []string, note string) http.Handler {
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

// Listener returns the listener that callers connect to.
func (w *Server) Listener() net.Listener { return w.listener }
