package rpc

import (
	"net/http"

	"github.com/carillon-scheduler/carillon/internal/api/routing"
	"github.com/carillon-scheduler/carillon/internal/base/spans"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/transport"
)

// Handler serves the public API over HTTP, and to callers inside the node.
type Handler struct {
	http.Handler
	// InProcess must be closed before the parts that Options names.
	InProcess *transport.InProcess
}

// NewHandler returns a handler for the whole public API: Connect, gRPC and gRPC-Web at their procedure paths, REST under
// /v1/ with its OpenAPI document, and gRPC health and reflection. Any other path gets a 404 with a REST error body, so the caller
// must route its own endpoints first. gRPC requires that the HTTP server accept HTTP/2 without TLS (h2c).
func NewHandler(opts Options) (*Handler, error) {
	parts, err := assemble(opts)
	if err != nil {
		return nil, err
	}
	return &Handler{transport.AllowOrigins(opts.CORSOrigins, parts.server), transport.NewInProcess(parts.server)}, nil
}

// assembly holds the parts of a handler.
type assembly struct {
	services *services
	guard    *guard.Guard
	inflight *call.Budget
	server   *transport.Server
}

func assemble(opts Options) (*assembly, error) {
	opts, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}
	state := guard.State{Source: opts.Shards, PauseStore: opts.Pauses}
	a := &assembly{
		services: newServices(opts), inflight: &call.Budget{},
		guard: guard.New(opts.Authenticator, opts.Limiter, opts.Audit, state, opts.Logger),
	}
	a.server, err = transport.NewServer(transport.Config{
		Guard: a.guard, Memory: a.inflight, Logger: opts.Logger, Metrics: opts.Metrics, Tracer: spans.Tracer(opts.TracerProvider),
		Ready: opts.Ready, Connected: opts.Connected, Leader: opts.Leader, LeadingStore: opts.LeadingStore,
		Failover: func() routing.FailoverEpoch {
			return routing.FailoverEpoch{ClusterID: opts.ClusterID, Number: opts.FailoverEpoch()}
		},
		RequireLevel: a.services.level.RequireLevel, MaxPayloadBytes: opts.MaxPayloadBytes,
	}, a.services.methods())
	a.services.bulk.Call, a.services.bulk.Reserve = a.server.Nested, a.server.ReserveNested
	if err == nil && opts.MetricsPage != nil {
		a.server.MountMetrics(opts.MetricsPage)
	}
	return a, err
}
