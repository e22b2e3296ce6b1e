// Package transport serves handlers over Connect, gRPC, gRPC-Web and REST. It finds a request's method, limits and decodes its
// body, and passes it through the guard. REST routes come from the google.api.http options in the proto files. It knows none of
// the services: package rpc gives their handlers to NewServer. A Server is safe for concurrent use.
package transport

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"
	connectcors "connectrpc.com/cors"
	"github.com/rs/cors"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/internal/api/callspec"
	"github.com/carillon-scheduler/carillon/internal/api/routing"
	"github.com/carillon-scheduler/carillon/internal/api/staleness"
	"github.com/carillon-scheduler/carillon/internal/api/warning"
	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/openapi"
)

// Config is what a server needs.
type Config struct {
	Guard *guard.Guard
	// Memory bounds the memory of the requests being served.
	Memory  *call.Budget
	Logger  *slog.Logger
	Metrics interface {
		Called(procedure, code string, took time.Duration)
	}
	Tracer trace.Tracer
	// Ready returns why the node cannot serve, or nil if it can.
	Ready func() error
	// Connected returns a context that ends when the node is cut off from its cluster.
	Connected func() context.Context
	// Leader says which node leads most shards.
	Leader func() routing.LeaderHint
	// LeadingStore returns this node's store if it leads a shard.
	LeadingStore func() string
	// Failover identifies the cluster and its last failover.
	Failover func() routing.FailoverEpoch
	// RequireLevel fails, naming the call, unless every shard has reached the level.
	RequireLevel    func(ctx context.Context, level uint32, name string) error
	MaxPayloadBytes int
}

// Server routes each HTTP request to a method, and applies size limits, the memory budget, logging and metrics.
type Server struct {
	cfg        Config
	calls      *connect.Server
	procedures procedures
	byRequest  map[protoreflect.FullName]*Method
	rest       rest
	// others serves gRPC health and reflection, and the metrics.
	others *http.ServeMux
}

// NewServer returns a server for the API. It fails unless methods has a handler for every call in the proto files.
func NewServer(cfg Config, methods []*Method) (*Server, error) {
	s := &Server{
		cfg: cfg, calls: connect.NewServer(withErrorHeaders), procedures: procedures{}, rest: rest{log: cfg.Logger}, others: http.NewServeMux(),
	}
	s.byRequest = map[protoreflect.FullName]*Method{}
	for _, m := range methods {
		s.byRequest[proto.MessageName(m.newRequest())] = m
	}
	var services []string
	for _, schema := range callspec.Methods() {
		m := s.byRequest[schema.Input().FullName()]
		if m == nil {
			return nil, fmt.Errorf("serve %s: it has no handler", schema.FullName())
		}
		if err := s.mount(m, schema); err != nil {
			return nil, fmt.Errorf("serve %s: %w", schema.FullName(), err)
		}
		services = append(services, string(schema.Parent().FullName()))
	}
	create := s.procedures[carillonv1connect.JobServiceCreateJobProcedure]
	create.call = thenWait(create.call, s.procedures[carillonv1connect.ActivityServiceWaitJobProcedure].call)
	connecthttp.Mount(s.procedures, s.calls,
		connecthttp.WithCodecs(BinaryCodec{}, jsonCodec{connectproto.NewJSONCodec()}),
		connecthttp.WithConditionalOptions(func(spec connect.Spec) []connecthttp.Option {
			return []connecthttp.Option{connecthttp.WithReadMaxBytes(s.procedures[spec.Procedure].maxBytes)}
		}),
	)
	sortRoutes(s.rest.routes)
	s.mountOthers(slices.Compact(services))
	return s, nil
}

// AllowOrigins lets browsers call h from the given origins.
func AllowOrigins(origins []string, h http.Handler) http.Handler {
	if len(origins) == 0 {
		return h
	}
	return cors.New(cors.Options{
		AllowedOrigins: origins,
		AllowedMethods: append(connectcors.AllowedMethods(), http.MethodPut, http.MethodPatch, http.MethodDelete),
		AllowedHeaders: append(connectcors.AllowedHeaders(),
			"Authorization", "X-Request-Id", "Traceparent", "Tracestate", keyHeader, guard.RedactHeader, routing.FailoverHeader),
		ExposedHeaders: append(connectcors.ExposedHeaders(),
			"X-Request-Id", "Retry-After", warning.Header, staleness.Header, isolatedHeader, routing.FailoverHeader,
			routing.LeaderHeader, routing.HomeHeader),
		MaxAge: 7200,
	}).Handler(h)
}

// ServeHTTP serves one request within the limits on time and memory.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c := newExchange(httpserver.NewTransfer(w, r), r, w.Header())
	r = s.begin(c, r)
	defer c.Finish()
	defer c.body.release()
	defer c.page.release()
	start := time.Now()
	s.route(c, r)
	s.countRefusal(c, start)
	// A small response stays buffered until this function returns, so only the context shows that the caller has
	// disconnected. For a large response the context proves nothing: the caller may have read all of it and then closed the
	// connection.
	isGone := c.writeErr != nil || c.written <= BufferedBytes && r.Context().Err() != nil
	if c.call.Undelivered != nil && isGone {
		c.call.Undelivered()
	}
}

// begin returns r with the call and its caller in the context, and with a body that is charged to the memory budget.
func (s *Server) begin(c *exchange, r *http.Request) *http.Request {
	ctx, caller := s.cfg.Guard.Begin(r, &c.call)
	r, c.caller = r.WithContext(context.WithValue(ctx, exchangeKey{}, c)), caller
	c.body.open(s.cfg.Memory, c.Transfer, r)
	return r
}

// startCall applies the name and limits of m to a request, and starts its span as startSpan does.
func (s *Server) startCall(c *exchange, r *http.Request, m *Method, rt *route) (_ *http.Request, end func()) {
	c.call.Name, c.call.Facts, c.procedure = string(m.schema.Name()), m.facts.CallFacts, m.procedure
	c.body.expect(m)
	if m.hintsLeader {
		routing.WriteLeader(c.Header(), s.cfg.Leader())
	}
	return s.startSpan(c, r, m, rt)
}

// authenticate identifies the caller, whose share of the memory budget the request then uses.
func (s *Server) authenticate(c *exchange) error {
	err := s.cfg.Guard.Authenticate(c.caller)
	c.body.charge.Identity = c.caller.PoolIdentity()
	return err
}

// route authenticates a request and sends it to its transport. Only health checks need no credentials.
func (s *Server) route(c *exchange, r *http.Request) {
	// The epoch is checked before the credentials, because an old home does not know the tokens that the new one has created.
	epoch := s.cfg.Failover()
	superseded := checkFailover(epoch, r.Header, c.Header())
	if superseded == nil && strings.HasPrefix(r.URL.Path, "/"+healthService+"/") {
		markIfIsolated(s.cfg.Connected(), c.Header())
		routing.WriteLeader(c.Header(), s.cfg.Leader())
		routing.WriteHome(c.Header(), s.cfg.LeadingStore())
		s.serveOther(c, r)
		return
	}
	m, isREST := s.procedures[r.URL.Path], strings.HasPrefix(r.URL.Path, "/v1/")
	var match routeMatch
	if isREST {
		if match.route, match.values, match.allowed = matchRoute(s.rest.routes, r.Method, r.URL.EscapedPath()); match.route != nil {
			m, c.call.IsREST = match.route.method, true
		}
	}
	if m != nil {
		var end func()
		r, end = s.startCall(c, r, m, match.route)
		defer end()
	}
	if c.call.Name == "GetClock" {
		c.Header().Set(warning.FeaturesHeader, strconv.Itoa(bound.MaxLevel))
	}
	err := superseded
	if err == nil {
		err = s.authenticate(c)
	}
	if err == nil {
		epoch.Write(c.Header())
	}
	switch {
	case err != nil:
		s.refuse(c, r, err)
	case isREST:
		s.rest.serve(c, r, match)
	case m != nil:
		s.serveProcedure(m, c, r)
	case r.URL.Path == openapi.Path && (r.Method == http.MethodGet || r.Method == http.MethodHead):
		openapi.Serve(c, r)
	default:
		s.serveOther(c, r)
	}
}

// MountMetrics serves page at /metrics to callers that may read all tenants and queues. It must be called before the first request.
func (s *Server) MountMetrics(page http.Handler) {
	s.others.HandleFunc("GET /metrics", func(w http.ResponseWriter, r *http.Request) {
		if err := guard.CallerOf(r.Context()).AuthorizeMetrics(r.Context()); err != nil {
			s.refuse(w, r, err)
			return
		}
		page.ServeHTTP(w, r)
	})
}

// serveOther serves gRPC health and reflection, and the error for an unknown path.
func (s *Server) serveOther(c *exchange, r *http.Request) {
	if _, pattern := s.others.Handler(r); pattern == "" {
		s.rest.notFound(c, r)
		return
	}
	s.others.ServeHTTP(c, r)
}

// serveProcedure serves a Connect or gRPC call. A request whose Content-Length exceeds the limit is rejected unread.
func (s *Server) serveProcedure(m *Method, w http.ResponseWriter, r *http.Request) {
	if err := m.checkSize(r.ContentLength); err != nil {
		s.refuse(w, r, err)
		return
	}
	m.connect.ServeHTTP(w, r)
}

// refuse writes an error in the request's protocol, without reading the request.
func (s *Server) refuse(w http.ResponseWriter, r *http.Request, err error) {
	apiErr, _ := apierror.From(err)
	writer := connecthttp.NewErrorWriter()
	if !writer.IsSupported(r) || strings.HasPrefix(r.URL.Path, "/v1/") {
		s.rest.fail(w, apierror.HTTPStatus[apiErr.Code()], apiErr)
		return
	}
	if name, value := apierror.Header(apiErr); name != "" {
		if kind, _, _ := strings.Cut(r.Header.Get("Content-Type"), "+"); kind == "application/grpc" {
			name = http.TrailerPrefix + name
		}
		w.Header().Set(name, value)
	}
	if writeErr := writer.Write(w, r, apiErr); writeErr != nil {
		s.cfg.Logger.Debug("failed to write the error response", slog.String("path", r.URL.Path), slog.Any("error", writeErr))
	}
}
