package rpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/internal/callspec"

	"connectrpc.com/connect"
	connectcors "connectrpc.com/cors"
	"connectrpc.com/grpchealth"
	"connectrpc.com/grpcreflect"
	"github.com/rs/cors"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/backend"
	"github.com/carillon-scheduler/carillon/internal/openapi"
	"github.com/carillon-scheduler/carillon/internal/roster"
	"github.com/carillon-scheduler/carillon/internal/spans"
	"github.com/carillon-scheduler/carillon/internal/staleness"
	"github.com/carillon-scheduler/carillon/internal/throughput"
	"github.com/carillon-scheduler/carillon/internal/warning"
	"github.com/carillon-scheduler/carillon/schedule"
)

// Options tune the handler. The zero value is usable.
type Options struct {
	// Logger receives the handler's log. The default is slog.Default().
	Logger *slog.Logger
	// Metrics, if not nil, is notified of each finished call.
	Metrics Metrics
	// TracerProvider, if not nil, records a span for each call.
	TracerProvider trace.TracerProvider
	// Ready returns why the node cannot serve, or nil if it can. It backs the gRPC health service. If Ready is nil, the node
	// always reports that it is serving.
	Ready func() error
	// CORSOrigins lists the origins that may call from a browser, such as "https://console.example" or "*". The default is
	// none.
	CORSOrigins []string
	// MaxPayloadBytes limits a job's payload, up to LargestMaxPayloadBytes. 0 selects DefaultMaxPayloadBytes.
	MaxPayloadBytes int
	// MaxFiresPerDay limits how often a recurring job may fire on its busiest day. 0 means no limit.
	MaxFiresPerDay int
	// Calendar evaluates cron schedules. The default uses the built-in time zone data.
	Calendar *schedule.Calendar
	// Workers records the workers that call this node. The default is a new table.
	Workers *roster.Table
	// ClusterWorkers returns the workers of every node. The default lists only those in Workers.
	ClusterWorkers func(context.Context) []roster.Report
	// Throughput returns every node's report of recent activity. GetThroughput fails with failed_precondition if it is nil.
	Throughput func(context.Context, *throughput.Query) []throughput.Report
	// Stopping is closed when the node begins to shut down, which ends the calls that wait for a result. It may be nil.
	Stopping <-chan struct{}
	// Forming reports whether the shards of a new cluster are still being raised to their first level. It may be nil.
	Forming func() bool
	// HasKeyLimits reports, without blocking, whether a queue limits each fairness key. The default is a stale read.
	HasKeyLimits func(queue string) bool
	// Connected returns a context that ends when the node is cut off from its cluster, and has ended for as long as that lasts.
	// Calls that need a quorum then fail at once. It is nil for a single node.
	Connected func() context.Context
	// ClusterID identifies the cluster in event cursors, so that the cursor of another cluster is rejected.
	ClusterID string
	// Consumers stores event consumers, Backups exports the cluster's data, and Repairer repairs it. The calls that need one of them
	// fail with failed_precondition if it is nil.
	Consumers backend.ConsumerStore
	Backups   backend.BackupSource
	Repairer  backend.Repairer

	// The remaining options connect the handler to a node's security. With their defaults every call is served, without rate
	// limits and without an audit log.

	// Authenticator identifies callers, and Access stores their tokens and bindings.
	Authenticator access.Authenticator
	Access        backend.AccessStore
	// Limiter applies rate limits.
	Limiter access.Limiter
	// Audit records privileged calls, and AuditReader lists the records.
	Audit       access.AuditLog
	AuditReader backend.AuditReader
	// MetricsPage, if not nil, serves GET /metrics to callers that may read all tenants and queues.
	MetricsPage http.Handler
}

// withDefaults validates opts and fills in its defaults, so that the parts of the handler need not check for nil.
func (opts Options) withDefaults(b Backend) (Options, error) {
	if opts.MaxFiresPerDay < 0 {
		return opts, fmt.Errorf("check MaxFiresPerDay: %d is negative", opts.MaxFiresPerDay)
	}
	if opts.MaxPayloadBytes < 0 || opts.MaxPayloadBytes > LargestMaxPayloadBytes {
		return opts, fmt.Errorf("check MaxPayloadBytes: %d is not 0 to %d", opts.MaxPayloadBytes, LargestMaxPayloadBytes)
	}
	opts.MaxPayloadBytes = cmp.Or(opts.MaxPayloadBytes, DefaultMaxPayloadBytes)
	opts.Logger = cmp.Or(opts.Logger, slog.Default())
	opts.Metrics = cmp.Or[Metrics](opts.Metrics, noMetrics{})
	opts.Calendar = cmp.Or(opts.Calendar, schedule.Builtin())
	opts.Workers = cmp.Or(opts.Workers, &roster.Table{})
	opts.Authenticator = cmp.Or[access.Authenticator](opts.Authenticator, unguarded{})
	opts.Limiter = cmp.Or[access.Limiter](opts.Limiter, unguarded{})
	opts.Audit = cmp.Or[access.AuditLog](opts.Audit, unguarded{})
	if opts.Ready == nil {
		opts.Ready = func() error { return nil }
	}
	if opts.Forming == nil {
		opts.Forming = func() bool { return false }
	}
	if opts.Connected == nil {
		opts.Connected = context.Background
	}
	if opts.HasKeyLimits == nil {
		opts.HasKeyLimits = func(queue string) bool { return readKeyLimits(b, queue) }
	}
	if opts.ClusterWorkers == nil {
		opts.ClusterWorkers = func(context.Context) []roster.Report { return []roster.Report{opts.Workers.Report(b.NowMS())} }
	}
	return opts, nil
}

type noMetrics struct{}

func (noMetrics) Called(string, string, time.Duration) {}

// NewHandler returns a handler for the whole public API: Connect, gRPC and gRPC-Web at their procedure paths, REST under
// /v1/ with its OpenAPI document, and gRPC health and reflection. Any other path gets a 404 with a REST error body, so the caller
// must route its own endpoints first. gRPC requires that the HTTP server accept HTTP/2 without TLS (h2c).
func NewHandler(backend Backend, opts Options) (http.Handler, error) {
	parts, err := assemble(backend, opts)
	if err != nil {
		return nil, err
	}
	return allowOrigins(opts.CORSOrigins, parts.server), nil
}

// assembly holds the parts of a handler.
type assembly struct {
	services *services
	guard    *guard
	inflight *budget
	server   *server
}

func assemble(b Backend, opts Options) (*assembly, error) {
	opts, err := opts.withDefaults(b)
	if err != nil {
		return nil, err
	}
	a := &assembly{services: newServices(b, opts), guard: newGuard(opts.Authenticator, opts.Limiter, opts.Audit, b, opts.Logger), inflight: &budget{}}
	a.server, err = newServer(serverConfig{
		Guard: a.guard, Memory: a.inflight, Logger: opts.Logger, Metrics: opts.Metrics, Tracer: spans.Tracer(opts.TracerProvider),
		Ready: opts.Ready, Connected: opts.Connected, RequireLevel: a.services.level.requireLevel, MaxPayloadBytes: opts.MaxPayloadBytes,
	}, a.services.methods(opts))
	if err == nil && opts.MetricsPage != nil {
		a.server.mountMetrics(opts.MetricsPage)
	}
	return a, err
}

// serverConfig is what a server needs.
type serverConfig struct {
	Guard *guard
	// Memory bounds the memory of the requests being served.
	Memory  *budget
	Logger  *slog.Logger
	Metrics interface {
		Called(procedure, code string, took time.Duration)
	}
	Tracer trace.Tracer
	// Ready returns why the node cannot serve, or nil if it can.
	Ready func() error
	// Connected returns a context that ends when the node is cut off from its cluster.
	Connected func() context.Context
	// RequireLevel fails, naming the call, unless every shard has reached the level.
	RequireLevel    func(ctx context.Context, level uint32, name string) error
	MaxPayloadBytes int
}

// server routes each HTTP request to a method, and applies size limits, the memory budget, logging and metrics.
type server struct {
	cfg serverConfig
	// procedures maps Connect and gRPC paths to methods.
	procedures map[string]*method
	rest       rest
	// others serves gRPC health and reflection, and the metrics.
	others *http.ServeMux
}

// newServer returns a server for the API. It fails unless methods has a handler for every call in the proto files.
func newServer(cfg serverConfig, methods []*method) (*server, error) {
	s := &server{cfg: cfg, procedures: map[string]*method{}, rest: rest{log: cfg.Logger}, others: http.NewServeMux()}
	byRequest := map[protoreflect.FullName]*method{}
	for _, m := range methods {
		byRequest[proto.MessageName(m.newRequest())] = m
	}
	var services []string
	for _, schema := range callspec.Methods() {
		m := byRequest[schema.Input().FullName()]
		if m == nil {
			return nil, fmt.Errorf("serve %s: it has no handler", schema.FullName())
		}
		if err := s.mount(m, schema); err != nil {
			return nil, fmt.Errorf("serve %s: %w", schema.FullName(), err)
		}
		services = append(services, string(schema.Parent().FullName()))
	}
	sortRoutes(s.rest.routes)
	s.mountOthers(slices.Compact(services))
	return s, nil
}

// allowOrigins lets browsers call h from the given origins.
func allowOrigins(origins []string, h http.Handler) http.Handler {
	if len(origins) == 0 {
		return h
	}
	return cors.New(cors.Options{
		AllowedOrigins: origins,
		AllowedMethods: append(connectcors.AllowedMethods(), http.MethodPut, http.MethodPatch, http.MethodDelete),
		AllowedHeaders: append(connectcors.AllowedHeaders(), "Authorization", "X-Request-Id", "Traceparent", "Tracestate", "Idempotency-Key", redactHeader),
		ExposedHeaders: append(connectcors.ExposedHeaders(), "X-Request-Id", "Retry-After", warning.Header, staleness.Header, isolatedHeader),
		MaxAge:         7200,
	}).Handler(h)
}

// ServeHTTP serves one request within the limits on time and memory.
func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c := newExchange(w, r)
	ctx, caller := s.cfg.Guard.begin(r, &c.call)
	r, c.caller = r.WithContext(context.WithValue(ctx, exchangeKey{}, c)), caller
	c.body.open(s.cfg.Memory, c.Transfer, r)
	defer c.Finish()
	defer c.body.release()
	start := time.Now()
	s.route(c, r)
	s.countRefusal(c, start)
	// A small response stays buffered until this function returns, so only the context shows that the caller has
	// disconnected. For a large response the context proves nothing: the caller may have read all of it and then closed the
	// connection.
	isGone := c.writeErr != nil || c.written <= bufferedBytes && r.Context().Err() != nil
	if c.call.undelivered != nil && isGone {
		c.call.undelivered()
	}
}

// route authenticates a request and sends it to its transport. Only health checks need no credentials.
func (s *server) route(c *exchange, r *http.Request) {
	if strings.HasPrefix(r.URL.Path, "/"+grpchealth.HealthV1ServiceName+"/") {
		markIfIsolated(s.cfg.Connected(), c.Header())
		s.serveOther(c, r)
		return
	}
	m, isREST := s.procedures[r.URL.Path], strings.HasPrefix(r.URL.Path, "/v1/")
	var match routeMatch
	if isREST {
		if match.route, match.values, match.allowed = matchRoute(s.rest.routes, r.Method, r.URL.EscapedPath()); match.route != nil {
			m = match.route.method
		}
	}
	if m != nil {
		c.call.name, c.procedure = string(m.schema.Name()), m.procedure
		c.body.expect(m)
	}
	if m != nil && s.cfg.Tracer != nil {
		var end func()
		r, end = s.startSpan(c, r, m, match.route)
		defer end()
	}
	if c.call.name == "GetClock" {
		c.Header().Set(warning.FeaturesHeader, strconv.Itoa(fsm.MaxLevel))
	}
	err := s.cfg.Guard.authenticate(c.caller)
	c.body.charge.identity = c.caller.poolIdentity()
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

// mountMetrics serves page at /metrics to callers that may read all tenants and queues. It must be called before the first request.
func (s *server) mountMetrics(page http.Handler) {
	s.others.HandleFunc("GET /metrics", func(w http.ResponseWriter, r *http.Request) {
		if err := callerOf(r.Context()).authorizeMetrics(r.Context()); err != nil {
			s.refuse(w, r, err)
			return
		}
		page.ServeHTTP(w, r)
	})
}

// serveOther serves gRPC health and reflection, and the error for an unknown path.
func (s *server) serveOther(c *exchange, r *http.Request) {
	if _, pattern := s.others.Handler(r); pattern == "" {
		s.rest.notFound(c, r)
		return
	}
	s.others.ServeHTTP(c, r)
}

// serveProcedure serves a Connect or gRPC call. A request whose Content-Length exceeds the limit is rejected unread.
func (s *server) serveProcedure(m *method, w http.ResponseWriter, r *http.Request) {
	if r.ContentLength <= int64(m.maxBytes) {
		m.connect.ServeHTTP(w, r)
		return
	}
	s.refuse(w, r, invalidField("", "the message has %d bytes; at most %d are allowed", r.ContentLength, m.maxBytes))
}

// refuse writes an error in the request's protocol, without reading the request.
func (s *server) refuse(w http.ResponseWriter, r *http.Request, err error) {
	apiErr, _ := callError(err)
	writer := connect.NewErrorWriter()
	if !writer.IsSupported(r) || strings.HasPrefix(r.URL.Path, "/v1/") {
		s.rest.fail(w, httpStatus[apiErr.Code()], apiErr)
		return
	}
	if writeErr := writer.Write(w, r, apiErr); writeErr != nil {
		s.cfg.Logger.Debug("failed to write the error response", slog.String("path", r.URL.Path), slog.Any("error", writeErr))
	}
}

// mountOthers mounts health and reflection.
func (s *server) mountOthers(services []string) {
	limit := withMaxBytes(maxOtherBytes)
	s.others.Handle(grpchealth.NewHandler(healthChecker{ready: s.cfg.Ready, services: services}, limit))
	reflector := grpcreflect.NewStaticReflector(append(services, grpchealth.HealthV1ServiceName)...)
	s.others.Handle(grpcreflect.NewHandlerV1(reflector, limit))
	s.others.Handle(grpcreflect.NewHandlerV1Alpha(reflector, limit))
}

// healthChecker reports the health of the node as a whole: either all services are ready or none is.
type healthChecker struct {
	ready    func() error
	services []string
}

func (h healthChecker) Check(_ context.Context, req *grpchealth.CheckRequest) (*grpchealth.CheckResponse, error) {
	if req.Service != "" && !slices.Contains(h.services, req.Service) {
		return nil, connect.NewError(connect.CodeNotFound, fmt.Errorf("unknown service %q", req.Service))
	}
	if h.ready() != nil {
		return &grpchealth.CheckResponse{Status: grpchealth.StatusNotServing}, nil
	}
	return &grpchealth.CheckResponse{Status: grpchealth.StatusServing}, nil
}

// method is one call of the API, as each protocol needs it.
type method struct {
	newRequest func() proto.Message
	newConnect func(...connect.HandlerOption) http.Handler
	// call is the service's handler, which mount wraps. REST calls it directly.
	call handler

	// The remaining fields are set by mount.

	procedure string
	schema    protoreflect.MethodDescriptor
	// connect serves Connect, gRPC and gRPC-web.
	connect http.Handler
	// maxBytes bounds the request's message.
	maxBytes int
	// report marks heartbeats and completions, for which memory is reserved.
	report bool
}

// message is a pointer to a generated message.
type message[T any] interface {
	*T
	proto.Message
}

// unary makes a method of a service's handler.
func unary[Req, Res any, ReqMsg message[Req], ResMsg message[Res]](handle func(context.Context, *Req) (*Res, error)) *method {
	m := &method{newRequest: func() proto.Message { return ReqMsg(new(Req)) }}
	m.call = func(ctx context.Context, req proto.Message) (proto.Message, error) {
		res, err := handle(ctx, req.(ReqMsg))
		if err != nil {
			return nil, err
		}
		return ResMsg(res), nil
	}
	m.newConnect = func(opts ...connect.HandlerOption) http.Handler {
		return connect.NewUnaryHandlerSimple(m.procedure, func(ctx context.Context, req *Req) (*Res, error) {
			res, err := m.call(ctx, ReqMsg(req))
			typed, _ := res.(ResMsg)
			return typed, err
		}, opts...)
	}
	return m
}

// onlyIf returns methods. Unless they are available, they fail with failed_precondition and the given reason.
func onlyIf(available bool, reason string, methods ...*method) []*method {
	if available {
		return methods
	}
	for _, m := range methods {
		m.call = func(context.Context, proto.Message) (proto.Message, error) {
			return nil, connect.NewError(connect.CodeFailedPrecondition, errors.New(reason))
		}
	}
	return methods
}

// mount applies to m the facts that its call declares in the proto files, and serves it over every protocol.
func (s *server) mount(m *method, schema protoreflect.MethodDescriptor) error {
	rule, err := newRule(schema)
	if err != nil {
		return err
	}
	facts, name, handle := rule.facts, string(schema.Name()), m.call
	m.schema, m.procedure, m.report = schema, fmt.Sprintf("/%s/%s", schema.Parent().FullName(), name), rule.isReport
	m.maxBytes = cmp.Or(facts.MaxRequestBytes, s.cfg.MaxPayloadBytes*3/2+1<<20)
	if facts.Batch {
		m.maxBytes = maxBatchBytes
	}
	atLevel := func(ctx context.Context, req proto.Message) (proto.Message, error) {
		if err := s.cfg.RequireLevel(ctx, facts.Level, name); err != nil {
			return nil, err
		}
		return handle(ctx, req)
	}
	m.call = traced(s, observed(s, m.procedure, whileConnected(s.cfg.Connected, facts, withPayloadForms(guarded(rule, withStaleness(atLevel))))))
	m.connect = m.newConnect(
		connect.WithSchema(schema),
		withMaxBytes(m.maxBytes),
		connect.WithCodec(binaryCodec{}),
		connect.WithCodec(jsonCodec{name: "json"}),
		connect.WithCodec(jsonCodec{name: "json; charset=utf-8"}),
	)
	rt, err := newRoute(m)
	s.procedures[m.procedure], s.rest.routes = m, append(s.rest.routes, rt)
	return err
}
