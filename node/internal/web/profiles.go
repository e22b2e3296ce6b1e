package web

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"

	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
)

// Profiles serves Go's runtime profiles under /debug/pprof/. It has its own port, so that it works while the node is starting or
// its API is overloaded. It does not authenticate callers, so the address must be a loopback address.
type Profiles struct {
	listener net.Listener
	logger   *slog.Logger
}

// ListenForProfiles binds addr. The caller must call Close.
func ListenForProfiles(addr string, logger *slog.Logger) (*Profiles, error) {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen on %s: %w (choose another port with --pprof-listen)", addr, err)
	}
	return &Profiles{listener: l, logger: logger}, nil
}

// Serve serves profiles until ctx ends, which also ends a profile that is being recorded.
func (p *Profiles) Serve(ctx context.Context) error {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
	address := p.listener.Addr().String()
	p.logger.Info("serving profiles", "url", "http://"+address+"/debug/pprof/")
	return httpserver.Serve(ctx, httpserver.New(httpserver.Guard(mux, []string{address}, nil), p.logger), p.listener, 0)
}

// Close releases the port if Serve has not already done so.
func (p *Profiles) Close() { _ = p.listener.Close() }
