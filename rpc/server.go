package rpc

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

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
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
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

// server is the API's transport layer. It routes each HTTP request to a method of one of the services, and applies size
// limits, the memory budget, logging and metrics. It is safe for concurrent use.
type server struct {
	services *services
	guard    *guard
	log      *slog.Logger
	metrics  Metrics
	// tracer is nil unless tracing is on.
	tracer trace.Tracer
	// procedures maps Connect and gRPC paths to methods.
	procedures map[string]*method
	rest       rest
	// others serves gRPC health and reflection.
	others      *http.ServeMux
	metricsPage http.Handler
	connected   func() context.Context

	// inflight bounds the memory of the requests being served.
	inflight budget
}

// method is one procedure of the API, as each transport needs it.
type method struct {
	procedure string
	schema    protoreflect.MethodDescriptor
	// connect serves Connect, gRPC and gRPC-web.
	connect http.Handler
	// newRequest and call serve REST, using the same handler, logging and metrics.
	newRequest func() proto.Message
	call       func(context.Context, proto.Message) (proto.Message, error)
	// maxBytes bounds the request's message.
	maxBytes int
	// report marks heartbeats and completions, for which memory is reserved; see budget.
	report bool
	// err says why the method cannot be served.
	err error
}

// NewHandler returns a handler for the whole public API: Connect, gRPC and gRPC-Web at their procedure paths, REST under
// /v1/ with its OpenAPI document, and gRPC health and reflection. Any other path gets a 404 with a REST error body, so the caller
// must route its own endpoints first. gRPC requires that the HTTP server accept HTTP/2 without TLS (h2c).
func NewHandler(backend Backend, opts Options) (http.Handler, error) {
	log := cmp.Or(opts.Logger, slog.Default())
	api, err := newServices(backend, opts, log)
	if err != nil {
		return nil, err
	}
	s := &server{
		services: api, guard: newGuard(backend, opts, log), log: log, metrics: opts.Metrics, procedures: map[string]*method{},
		others: http.NewServeMux(), metricsPage: opts.MetricsPage, tracer: spans.Tracer(opts.TracerProvider), connected: opts.Connected,
	}
	s.rest.log = s.log
	for _, m := range slices.Concat(
		s.methods(), s.backlogMethods(), s.resultMethods(), s.activityMethods(), s.accessMethods(opts.Access), s.auditMethods(opts.AuditReader),
		s.eventMethods(backend, opts), s.backupMethods(opts.Backups), s.restoreMethods(backend), s.reconcileMethods(backend), s.repairMethods(opts.Repairer),
		s.throughputMethods(backend, opts),
	) {
		if m.err != nil {
			return nil, fmt.Errorf("serve %s: %w", m.procedure, m.err)
		}
		s.procedures[m.procedure] = m
		rt, err := newRoute(m)
		if err != nil {
			return nil, err
		}
		s.rest.routes = append(s.rest.routes, rt)
	}
	// Try routes with fewer parameters first, so that the more specific of two matches wins.
	slices.SortStableFunc(s.rest.routes, func(a, b *route) int { return len(a.params) - len(b.params) })
	s.mountOthers(opts.Ready)
	if len(opts.CORSOrigins) == 0 {
		return s, nil
	}
	return cors.New(cors.Options{
		AllowedOrigins: opts.CORSOrigins,
		AllowedMethods: append(connectcors.AllowedMethods(), http.MethodPut, http.MethodPatch, http.MethodDelete),
		AllowedHeaders: append(connectcors.AllowedHeaders(), "Authorization", "X-Request-Id", "Traceparent", "Tracestate", "Idempotency-Key", redactHeader),
		ExposedHeaders: append(connectcors.ExposedHeaders(), "X-Request-Id", "Retry-After", warning.Header, staleness.Header, isolatedHeader),
		MaxAge:         7200,
	}).Handler(s), nil
}

// ServeHTTP serves one request within the limits on time and memory.
func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c := newCall(w, r)
	r = r.WithContext(context.WithValue(r.Context(), callKey{}, c))
	c.body.open(&s.inflight, c.Transfer, r)
	defer c.Finish()
	defer c.body.release()
	c.guard, c.request = s.guard, r
	start := time.Now()
	s.route(c, r)
	s.countRefusal(c, start)
	// A small response stays buffered until this function returns, so only the context shows that the caller has
	// disconnected. For a large response the context proves nothing: the caller may have read all of it and then closed the
	// connection.
	isGone := c.writeErr != nil || c.written <= bufferedBytes && r.Context().Err() != nil
	if c.undelivered != nil && isGone {
		c.undelivered()
	}
}

// route authenticates a request and sends it to its transport. Only health checks need no credentials.
func (s *server) route(c *call, r *http.Request) {
	if strings.HasPrefix(r.URL.Path, "/"+grpchealth.HealthV1ServiceName+"/") {
		if s.connected != nil {
			c.markIfIsolated(s.connected())
		}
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
		c.name, c.procedure = string(m.schema.Name()), m.procedure
		c.body.expect(m)
	}
	if m != nil && s.tracer != nil {
		var end func()
		r, end = s.startSpan(c, r, m, match.route)
		defer end()
	}
	if c.name == "GetClock" {
		c.Header().Set(warning.FeaturesHeader, strconv.Itoa(fsm.MaxLevel))
	}
	err := s.guard.authenticate(c)
	c.body.charge.identity = c.poolIdentity()
	switch {
	case err != nil:
		s.refuse(c, r, err)
	case isREST:
		s.rest.serve(c, r, match)
	case m != nil:
		s.serveProcedure(m, c, r)
	case r.URL.Path == "/metrics" && s.metricsPage != nil && (r.Method == http.MethodGet || r.Method == http.MethodHead):
		s.serveMetrics(c, r)
	case r.URL.Path == openapi.Path && (r.Method == http.MethodGet || r.Method == http.MethodHead):
		openapi.Serve(c, r)
	default:
		s.serveOther(c, r)
	}
}

// serveMetrics serves the metrics, whose labels name the queues and tenants of the whole cluster.
func (s *server) serveMetrics(c *call, r *http.Request) {
	c.name = "Metrics"
	err := c.authorize(r.Context(), func(s *scope) error { return s.object(access.Read, "metrics", "", allNames, allNames) })
	if err != nil {
		s.refuse(c, r, err)
		return
	}
	s.metricsPage.ServeHTTP(c, r)
}

// serveOther serves gRPC health and reflection, and the error for an unknown path.
func (s *server) serveOther(c *call, r *http.Request) {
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
		s.log.Debug("failed to write the error response", slog.String("path", r.URL.Path), slog.Any("error", writeErr))
	}
}

// mountOthers mounts health and reflection.
func (s *server) mountOthers(ready func() error) {
	services, limit := serviceNames(), withMaxBytes(maxOtherBytes)
	s.others.Handle(grpchealth.NewHandler(healthChecker{ready: ready, services: services}, limit))
	reflector := grpcreflect.NewStaticReflector(append(services, grpchealth.HealthV1ServiceName)...)
	s.others.Handle(grpcreflect.NewHandlerV1(reflector, limit))
	s.others.Handle(grpcreflect.NewHandlerV1Alpha(reflector, limit))
}

func serviceNames() []string {
	return []string{
		carillonv1connect.JobServiceName, carillonv1connect.WorkerServiceName, carillonv1connect.ExecutionServiceName,
		carillonv1connect.QueueServiceName, carillonv1connect.TenantServiceName, carillonv1connect.ClusterServiceName,
		carillonv1connect.ScheduleServiceName, carillonv1connect.PauseServiceName, carillonv1connect.AccessServiceName,
		carillonv1connect.AuditServiceName, carillonv1connect.BacklogServiceName, carillonv1connect.ActivityServiceName,
		carillonv1connect.EventServiceName, carillonv1connect.BackupServiceName, carillonv1connect.RestoreServiceName,
		carillonv1connect.ReconcileServiceName, carillonv1connect.RepairServiceName,
	}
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
	if h.ready != nil && h.ready() != nil {
		return &grpchealth.CheckResponse{Status: grpchealth.StatusNotServing}, nil
	}
	return &grpchealth.CheckResponse{Status: grpchealth.StatusServing}, nil
}

// methods lists every method of the API. A test compares the list with the proto files.
func (s *server) methods() []*method {
	api := s.services
	single := api.jobs.maxPayload*3/2 + 1<<20
	return []*method{
		unary(s, carillonv1connect.JobServiceCreateJobProcedure, single, api.jobs.createJob),
		unary(s, carillonv1connect.JobServiceBatchCreateJobsProcedure, maxBatchBytes, api.jobs.batchCreateJobs),
		unary(s, carillonv1connect.JobServiceGetJobProcedure, single, api.jobs.getJob),
		unary(s, carillonv1connect.JobServiceListJobsProcedure, single, api.jobs.listJobs),
		unary(s, carillonv1connect.JobServiceUpdateJobProcedure, single, api.jobs.updateJob),
		unary(s, carillonv1connect.JobServicePutJobProcedure, single, api.jobs.putJob),
		unary(s, carillonv1connect.JobServicePauseJobProcedure, single, api.jobs.pauseJob),
		unary(s, carillonv1connect.JobServiceResumeJobProcedure, single, api.jobs.resumeJob),
		unary(s, carillonv1connect.JobServiceDeleteJobProcedure, single, api.jobs.deleteJob),
		unary(s, carillonv1connect.JobServiceTriggerJobProcedure, single, api.jobs.triggerJob),
		unary(s, carillonv1connect.JobServiceGetJobHistoryProcedure, single, api.jobs.getJobHistory),
		unary(s, carillonv1connect.JobServiceListOccurrencesProcedure, single, api.jobs.listOccurrences),
		unary(s, carillonv1connect.JobServiceBackfillJobProcedure, single, api.jobs.backfillJob),
		unary(s, carillonv1connect.JobServiceCancelBackfillProcedure, single, api.jobs.cancelBackfill),
		unary(s, carillonv1connect.JobServicePreviewResumeProcedure, single, api.jobs.previewResume),

		unary(s, carillonv1connect.ScheduleServicePreviewScheduleProcedure, single, api.schedules.previewSchedule),
		unary(s, carillonv1connect.ScheduleServiceListZoneChangesProcedure, single, api.schedules.listZoneChanges),

		unary(s, carillonv1connect.WorkerServiceClaimProcedure, single, api.workers.claim),
		unary(s, carillonv1connect.WorkerServiceHeartbeatProcedure, maxBatchBytes, api.workers.heartbeat),
		unary(s, carillonv1connect.WorkerServiceCompleteProcedure, maxBatchBytes, api.workers.complete),
		unary(s, carillonv1connect.WorkerServiceHeartbeatExecutionProcedure, single, api.workers.heartbeatExecution),
		unary(s, carillonv1connect.WorkerServiceCompleteExecutionProcedure, single, api.workers.completeExecution),

		unary(s, carillonv1connect.ExecutionServiceGetExecutionProcedure, single, api.executions.getExecution),
		unary(s, carillonv1connect.ExecutionServiceListExecutionsProcedure, single, api.executions.listExecutions),
		unary(s, carillonv1connect.ExecutionServiceCancelExecutionProcedure, single, api.executions.cancelExecution),
		unary(s, carillonv1connect.ExecutionServiceRequeueDeadLettersProcedure, single, api.executions.requeueDeadLetters),
		unary(s, carillonv1connect.ExecutionServicePurgeDeadLettersProcedure, single, api.executions.purgeDeadLetters),

		unary(s, carillonv1connect.QueueServiceCreateQueueProcedure, single, api.queues.createQueue),
		unary(s, carillonv1connect.QueueServiceGetQueueProcedure, single, api.queues.getQueue),
		unary(s, carillonv1connect.QueueServiceListQueuesProcedure, single, api.queues.listQueues),
		unary(s, carillonv1connect.QueueServiceUpdateQueueProcedure, single, api.queues.updateQueue),
		unary(s, carillonv1connect.QueueServiceDeleteQueueProcedure, single, api.queues.deleteQueue),

		unary(s, carillonv1connect.TenantServiceCreateTenantProcedure, single, api.tenants.createTenant),
		unary(s, carillonv1connect.TenantServiceGetTenantProcedure, single, api.tenants.getTenant),
		unary(s, carillonv1connect.TenantServiceListTenantsProcedure, single, api.tenants.listTenants),
		unary(s, carillonv1connect.TenantServiceUpdateTenantProcedure, single, api.tenants.updateTenant),
		unary(s, carillonv1connect.TenantServiceDeleteTenantProcedure, single, api.tenants.deleteTenant),

		unary(s, carillonv1connect.PauseServiceCreatePauseRuleProcedure, single, api.pauses.createPauseRule),
		unary(s, carillonv1connect.PauseServiceGetPauseRuleProcedure, single, api.pauses.getPauseRule),
		unary(s, carillonv1connect.PauseServiceListPauseRulesProcedure, single, api.pauses.listPauseRules),
		unary(s, carillonv1connect.PauseServiceDeletePauseRuleProcedure, single, api.pauses.deletePauseRule),

		unary(s, carillonv1connect.ClusterServiceGetClusterProcedure, single, api.cluster.getCluster),
		unary(s, carillonv1connect.ClusterServiceTransferLeaderProcedure, single, api.cluster.transferLeader),
		unary(s, carillonv1connect.ClusterServiceDrainNodeProcedure, single, api.cluster.drainNode),
		unary(s, carillonv1connect.ClusterServiceUndrainNodeProcedure, single, api.cluster.undrainNode),
		unary(s, carillonv1connect.ClusterServiceRemoveNodeProcedure, single, api.cluster.removeNode),
		unary(s, carillonv1connect.ClusterServiceReplaceStoreProcedure, single, api.cluster.replaceStore),
		unary(s, carillonv1connect.ClusterServiceVerifyClusterProcedure, single, api.cluster.verifyCluster),
		unary(s, carillonv1connect.ClusterServiceGetClockProcedure, single, api.cluster.getClock),
		unary(s, carillonv1connect.ClusterServiceAdvanceClockProcedure, single, api.cluster.advanceClock),
	}
}

// unary makes a method of a handler. maxBytes bounds the request's message.
func unary[Req, Res any, ReqMsg interface {
	*Req
	proto.Message
}, ResMsg interface {
	*Res
	proto.Message
}](s *server, procedure string, maxBytes int, handle func(context.Context, *Req) (*Res, error)) *method {
	schema := methodSchema(procedure)
	rule, err := newRule(schema)
	if err != nil {
		return &method{procedure: procedure, err: err}
	}
	handle = atLevel(s.services.shards.level, rule.facts.Level, string(schema.Name()), handle)
	run := traced(s, observed(s, procedure, whileConnected(s.connected, rule.facts, withPayloadForms(guarded(rule, withStaleness(handle))))))
	m := &method{
		procedure:  procedure,
		schema:     schema,
		maxBytes:   maxBytes,
		report:     rule.isReport,
		newRequest: func() proto.Message { return ReqMsg(new(Req)) },
	}
	m.call = func(ctx context.Context, req proto.Message) (proto.Message, error) {
		res, err := run(ctx, (*Req)(req.(ReqMsg)))
		if err != nil {
			return nil, err
		}
		return ResMsg(res), nil
	}
	m.connect = connect.NewUnaryHandlerSimple(procedure, run,
		connect.WithSchema(m.schema),
		withMaxBytes(maxBytes),
		connect.WithCodec(binaryCodec{}),
		connect.WithCodec(jsonCodec{name: "json"}),
		connect.WithCodec(jsonCodec{name: "json; charset=utf-8"}),
	)
	return m
}

// methodSchema finds the descriptor of "/package.Service/Method". The procedures are generated from the same files.
func methodSchema(procedure string) protoreflect.MethodDescriptor {
	service, name, _ := strings.Cut(strings.TrimPrefix(procedure, "/"), "/")
	for _, file := range apiFiles() {
		if sd := file.Services().ByName(protoreflect.FullName(service).Name()); sd != nil && string(sd.FullName()) == service {
			if md := sd.Methods().ByName(protoreflect.Name(name)); md != nil {
				return md
			}
		}
	}
	panic("no descriptor of " + procedure)
}

// apiFiles are the proto files that declare services.
func apiFiles() []protoreflect.FileDescriptor {
	return []protoreflect.FileDescriptor{
		carillonv1.File_carillon_v1_job_service_proto, carillonv1.File_carillon_v1_worker_service_proto,
		carillonv1.File_carillon_v1_execution_service_proto, carillonv1.File_carillon_v1_queue_service_proto,
		carillonv1.File_carillon_v1_tenant_service_proto, carillonv1.File_carillon_v1_cluster_service_proto,
		carillonv1.File_carillon_v1_pause_service_proto, carillonv1.File_carillon_v1_schedule_service_proto,
		carillonv1.File_carillon_v1_access_service_proto, carillonv1.File_carillon_v1_audit_service_proto,
		carillonv1.File_carillon_v1_backlog_service_proto, carillonv1.File_carillon_v1_activity_service_proto,
		carillonv1.File_carillon_v1_event_service_proto, carillonv1.File_carillon_v1_backup_service_proto,
		carillonv1.File_carillon_v1_restore_service_proto, carillonv1.File_carillon_v1_reconcile_service_proto,
		carillonv1.File_carillon_v1_repair_service_proto,
	}
}
