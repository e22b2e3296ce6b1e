package transport

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"unicode/utf8"

	"connectrpc.com/connect/v2"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/base/spans"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

const (
	// maxSpanLinks limits the jobs of a batch or claim whose traces its span links to.
	maxSpanLinks = 128
	// maxAttributeBytes is enough for every valid name and id. Longer values are left out.
	maxAttributeBytes = limits.MaxExecutionIDBytes
)

// serverFaults are the codes that mark a server span as failed, as in OpenTelemetry's conventions for RPC.
var serverFaults = map[string]bool{
	"unknown": true, "deadline_exceeded": true, "unimplemented": true, "internal": true, "unavailable": true, "data_loss": true,
}

// callSpan is the server span of an API call. Like a call, it is used only by the request's goroutine.
type callSpan struct {
	trace.Span
	// code is the call's outcome. It stays empty if the call is refused before it reaches its handler.
	code string
}

type spanKey struct{}

// startSpan starts the span of an API call, and returns the request with the span in its context. rt is nil unless the call uses REST.
// The caller must call end.
func (s *Server) startSpan(c *exchange, r *http.Request, m *Method, rt *route) (_ *http.Request, end func()) {
	if spans.IsNoop(s.cfg.Tracer) {
		return r, func() {}
	}
	ctx, started := s.cfg.Tracer.Start(spans.Extract(r.Context(), r.Header), m.procedure[1:], trace.WithSpanKind(trace.SpanKindServer))
	if !started.IsRecording() {
		return r, func() {}
	}
	c.call.TraceID = started.SpanContext().TraceID().String() // so that events name the trace even if it starts here
	span := &callSpan{Span: started}
	span.SetAttributes(
		attribute.String("rpc.system", "connect_rpc"),
		attribute.String("rpc.service", string(m.schema.Parent().FullName())),
		attribute.String("rpc.method", c.call.Name),
	)
	if rt != nil {
		span.SetAttributes(attribute.String("http.request.method", rt.verb), attribute.String("http.route", rt.pattern))
	}
	span.set("carillon.request_id", c.call.RequestID)
	return r.WithContext(context.WithValue(ctx, spanKey{}, span)), func() { span.end(c) }
}

func (s *callSpan) end(c *exchange) {
	if s.code == "" {
		s.code = c.refusalCode().String()
	}
	s.SetAttributes(attribute.String("carillon.code", s.code))
	if serverFaults[s.code] {
		s.SetStatus(codes.Error, s.code)
	}
	s.End()
}

// traced wraps a handler that returns Connect errors, to describe the call in its span. Only the code of an error is recorded, because
// its message may quote the request.
func traced(s *Server, handle call.Handler) call.Handler {
	if spans.IsNoop(s.cfg.Tracer) {
		return handle
	}
	return func(ctx context.Context, req proto.Message) (proto.Message, error) {
		res, err := handle(ctx, req)
		if span, ok := ctx.Value(spanKey{}).(*callSpan); ok {
			if span.code = "ok"; err != nil {
				span.code = connect.CodeOf(err).String()
			}
			span.annotate(guard.CallerOf(ctx), req, res)
		}
		return res, err
	}
}

// annotate records what a call was about. It picks names and ids one by one, so that a payload, result, header or token cannot reach
// a trace. res is nil if the call failed.
func (s *callSpan) annotate(caller *guard.Caller, req, res any) {
	kind, name, tenant, queue := caller.Subject()
	var job string
	switch kind {
	case "job":
		job = name
	case "queue":
		queue = name
	case "tenant":
		tenant = name
	case "execution":
		tenant, job = s.annotateExecution(name)
	}
	if r, ok := req.(interface{ GetJobId() string }); ok {
		job = r.GetJobId()
	}
	if r, ok := req.(interface{ GetQueue() string }); ok {
		queue = r.GetQueue()
	}
	switch r := req.(type) {
	case *carillonv1.CreateJobRequest:
		created, _ := res.(*carillonv1.CreateJobResponse)
		job = cmp.Or(created.GetId(), r.Job.GetId())
		queue = cmp.Or(r.Job.GetQueue(), limits.DefaultName)
	case *carillonv1.BatchCreateJobsRequest:
		tenant = "" // the scope has that of the last item
		annotateJobs(s, r.Items, func(item *carillonv1.CreateJobRequest) map[string]string { return item.GetJob().GetHeaders() })
	case *carillonv1.ExchangeRequest:
		exchanged, _ := res.(*carillonv1.ExchangeResponse)
		s.annotate(caller, r.Claim, exchanged.GetClaim())
		return
	case *carillonv1.ClaimRequest:
		if len(r.GetQueues()) > 1 {
			queue = strings.Join(r.Queues[:min(len(r.Queues), limits.MaxClaimQueues)], ",")
		}
		claimed, _ := res.(*carillonv1.ClaimResponse)
		annotateJobs(s, claimed.GetLeases(), (*carillonv1.Lease).GetHeaders)
	case *carillonv1.HeartbeatExecutionRequest:
		tenant, job = s.annotateExecution(r.Id)
	case *carillonv1.CompleteExecutionRequest:
		tenant, job = s.annotateExecution(r.Id)
	case *carillonv1.LoadJournalRequest:
		tenant, job = s.annotateExecution(r.Id)
	case *carillonv1.AwaitJournalRequest:
		tenant, job = s.annotateExecution(r.Id)
	case *carillonv1.RecordJournalRequest:
		s.SetAttributes(attribute.Int("carillon.items", len(r.Items)))
	case *carillonv1.HeartbeatRequest:
		s.SetAttributes(attribute.Int("carillon.items", len(r.Items)))
	case *carillonv1.CompleteRequest:
		s.SetAttributes(attribute.Int("carillon.items", len(r.Items)))
	}
	switch r := res.(type) {
	case interface{ GetJob() *carillonv1.Job }:
		queue = cmp.Or(r.GetJob().GetQueue(), queue)
	case interface{ GetExecution() *carillonv1.Execution }:
		queue = cmp.Or(r.GetExecution().GetQueue(), queue)
	}
	s.set("carillon.tenant", tenant)
	s.set("carillon.job.id", job)
	if queue != access.All {
		s.set("carillon.queue", queue)
	}
}

// annotateExecution records a valid execution id, and returns the tenant and job that it names.
func (s *callSpan) annotateExecution(id string) (tenant, job string) {
	identity, err := keys.ParseExecutionID(id)
	if err != nil {
		return "", ""
	}
	s.set("carillon.execution.id", id)
	return identity.Tenant, identity.JobID
}

// annotateJobs records the size of a batch, and links to the traces in its jobs' headers. A span has only one parent, while a batch
// serves many callers.
func annotateJobs[T any](span trace.Span, items []T, headers func(T) map[string]string) {
	span.SetAttributes(attribute.Int("carillon.items", len(items)))
	for _, item := range items[:min(len(items), maxSpanLinks)] {
		if linked := spans.InJob(headers(item)); linked.IsValid() {
			span.AddLink(trace.Link{SpanContext: linked})
		}
	}
}

// set records text from a request, which may not have passed validation. Invalid UTF-8 would make the export of a whole
// batch of spans fail, and "crl_" starts an API token that was given in place of a name.
func (s *callSpan) set(key, value string) {
	if value != "" && len(value) <= maxAttributeBytes && utf8.ValidString(value) && !strings.Contains(value, "crl_") {
		s.SetAttributes(attribute.String(key, value))
	}
}
