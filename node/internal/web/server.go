// Package web is the HTTP server on a node's public port. While the node starts, the server reports what it is waiting for. After
// that it serves the API, the health checks and the metrics. It terminates the TLS of callers; see Certificates. Package node
// creates it and owns its goroutines.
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

	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
)

// maxProbeBytes limits the body of a health or metrics request. The body is never used.
const maxProbeBytes = 64 << 10

// Server serves the node's single port. Until Open is called, it rejects API calls with the reason that WaitFor last gave.
//
// Limit and UseTLS must be called before Serve. Open and WaitFor may be called from any goroutine at any time.
type Server struct {
	listener net.Listener
	logger   *slog.Logger
	// secure wraps the listener and the handler as UseTLS has configured. By default it changes neither.
	secure func(net.Listener, http.Handler) (net.Listener, http.Handler)
	// handler is nil until the node can serve, and waiting holds the reason until then.
	handler atomic.Pointer[http.Handler]
	waiting atomic.Pointer[string]
}

// Listen binds addr. The node calls it first, so that a port in use is reported before anything else has started.
func Listen(addr string, logger *slog.Logger) (*Server, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w (is another server running? choose another port with --listen)", addr, err)
	}
	return New(l, logger), nil
}

// New returns a server for the connections of l.
func New(l net.Listener, logger *slog.Logger) *Server {
	plain := func(l net.Listener, h http.Handler) (net.Listener, http.Handler) { return l, h }
	return &Server{listener: l, logger: logger, secure: plain}
}

// Limit makes the server accept its connections from l, and keep at most limit of them open at once.
func (w *Server) Limit(l net.Listener, limit int) { w.listener = newLimitListener(l, limit) }

// UseTLS makes the server accept TLS. Unless allowPlain is set, plain HTTP then gets only the health checks.
func (w *Server) UseTLS(certificates *Certificates, allowPlain bool) {
	w.secure = func(l net.Listener, h http.Handler) (net.Listener, http.Handler) {
		h = requireCurrentAuthority(h, certificates)
		if !allowPlain {
			h = requireTLS(h)
		}
		return newTLSListener(l, certificates), h // the HTTP server closes the listener
	}
}

// Open passes all later requests to handler.
func (w *Server) Open(handler http.Handler) { w.handler.Store(&handler) }

// WaitFor sets what the starting node is waiting for, which clients see until Open is called.
func (w *Server) WaitFor(reason string) { w.waiting.Store(&reason) }

// ServeHTTP passes the request to the handler given to Open, or reports that the node is still starting.
func (w *Server) ServeHTTP(rw http.ResponseWriter, r *http.Request) {
	if handler := w.handler.Load(); handler != nil {
		(*handler).ServeHTTP(rw, r)
		return
	}
	w.Starting().ServeHTTP(rw, r)
}

// Starting returns the handler that serves until Open is called.
func (w *Server) Starting() http.Handler {
	return httpserver.Limit(http.HandlerFunc(w.serveStarting), maxProbeBytes)
}

// serveStarting reports that the node is alive but not ready, and what it is waiting for.
func (w *Server) serveStarting(rw http.ResponseWriter, r *http.Request) {
	reason := "starting"
	if waiting := w.waiting.Load(); waiting != nil {
		reason += ": waiting for " + *waiting
	}
	switch r.URL.Path {
	case "/healthz":
		writeHealth(rw, nil, "")
	case "/readyz":
		writeHealth(rw, []string{reason}, "")
	default:
		writeUnavailable(rw, "the node is "+reason)
	}
}

// writeUnavailable responds in the form of a Connect or REST error. gRPC clients use only the HTTP status.
func writeUnavailable(w http.ResponseWriter, message string) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Retry-After", "1")
	w.WriteHeader(http.StatusServiceUnavailable)
	// An error here only means that the client has disconnected.
	_ = json.NewEncoder(w).Encode(map[string]string{"code": "unavailable", "message": message})
}

// Serve serves requests with handler, which must be w or wrap it, until ctx ends. It then gives the requests in progress up to
// grace to finish.
func (w *Server) Serve(ctx context.Context, handler http.Handler, grace time.Duration) error {
	listener, handler := w.secure(w.listener, handler)
	server := httpserver.New(handler, w.logger)
	server.ConnState = trackIdle
	server.Protocols = new(http.Protocols)
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetHTTP2(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	return httpserver.Serve(ctx, server, listener, grace)
}

// writeHealth responds with status 200 if there are no reasons, and otherwise with 503 and the reasons.
func writeHealth(w http.ResponseWriter, reasons []string, note string) {
	w.Header().Set("Content-Type", "application/json")
	status := "ok"
	if len(reasons) > 0 {
		status = "unavailable"
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	// An error here only means that the client has disconnected.
	_ = json.NewEncoder(w).Encode(struct {
		Status  string   `json:"status"`
		Reasons []string `json:"reasons,omitempty"`
		Note    string   `json:"note,omitempty"`
	}{status, reasons, note})
}

// Listener returns the listener that callers connect to.
func (w *Server) Listener() net.Listener { return w.listener }
