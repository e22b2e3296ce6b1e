package console

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"sync"
	"sync/atomic"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/carillon-scheduler/carillon/internal/api/warning"
	api "github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// clients call the API in process. The context of each call must come from a request, whose visitor it names.
type clients struct {
	Access     api.AccessServiceClient
	Activity   api.ActivityServiceClient
	Audit      api.AuditServiceClient
	Backlog    api.BacklogServiceClient
	Cluster    api.ClusterServiceClient
	Events     api.EventServiceClient
	Executions api.ExecutionServiceClient
	Jobs       api.JobServiceClient
	Journals   api.JournalServiceClient
	Pauses     api.PauseServiceClient
	Queues     api.QueueServiceClient
	Scaling    api.ScalingServiceClient
	Schedules  api.ScheduleServiceClient
	Tenants    api.TenantServiceClient
}

func newClients(handler http.Handler) *clients {
	c := connect.NewClient(connecthttp.NewTransport(inProcess{handler}, "http://localhost",
		connecthttp.WithCompressors(), connecthttp.WithReadMaxBytes(0)))
	return &clients{
		Access:     api.NewAccessServiceClient(c),
		Activity:   api.NewActivityServiceClient(c),
		Audit:      api.NewAuditServiceClient(c),
		Backlog:    api.NewBacklogServiceClient(c),
		Cluster:    api.NewClusterServiceClient(c),
		Events:     api.NewEventServiceClient(c),
		Executions: api.NewExecutionServiceClient(c),
		Jobs:       api.NewJobServiceClient(c),
		Journals:   api.NewJournalServiceClient(c),
		Pauses:     api.NewPauseServiceClient(c),
		Queues:     api.NewQueueServiceClient(c),
		Scaling:    api.NewScalingServiceClient(c),
		Schedules:  api.NewScheduleServiceClient(c),
		Tenants:    api.NewTenantServiceClient(c),
	}
}

// call makes an API call as the visitor: call(r, r.api.Jobs.GetJob, &v1.GetJobRequest{Id: id}).
func call[Req, Res any](r *request, method func(context.Context, *Req) (*Res, error), req *Req) (*Res, error) {
	return callWith(r, "", method, req)
}

// callWith is call with a value for the header that asks for redaction, unless that is empty.
func callWith[Req, Res any](r *request, redact string, method func(context.Context, *Req) (*Res, error), req *Req) (*Res, error) {
	ctx, info := connect.NewClientContext(r.ctx)
	if redact != "" {
		info.RequestHeader().Set("Carillon-Redact", redact)
	}
	res, err := method(ctx, req)
	if connect.CodeOf(err) == connect.CodeUnavailable && info.ResponseHeader().Has("Carillon-Isolated") {
		if retry, ok := r.staleRetry(req); ok {
			return method(ctx, retry.(*Req))
		}
	}
	return res, err
}

// callRedacted is call for a response whose payloads, results and error text are not shown. The API leaves them out where returning
// them would be recorded as a payload read.
func callRedacted[Req, Res any](r *request, method func(context.Context, *Req) (*Res, error), req *Req) (*Res, error) {
	return callWith(r, redactAudited, method, req)
}

const redactAudited = "audited"

// caller is the visitor on whose behalf calls are made. It also collects their warnings.
type caller struct {
	// origin is the browser's request, which has its address and client certificate.
	origin *http.Request
	// authorization holds the values of the Authorization header.
	authorization []string
	// withholdsAudited is set for a live refresh, so that a page that is left open does not fill the audit log. The API then redacts
	// what it could return only with a payload-read record. Templates mark such places with data-withheld.
	withholdsAudited bool
	// isStale is set once a call has been repeated as a stale read, and isUnaudited once a response has been redacted because the
	// audit log is unavailable.
	isStale, isUnaudited atomic.Bool

	mu       sync.Mutex
	warnings []string
}

type callerKey struct{}

func (c *caller) bind(ctx context.Context) context.Context {
	return context.WithValue(ctx, callerKey{}, c)
}

// takeWarnings returns the warnings of the calls so far, and forgets them.
func (c *caller) takeWarnings() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	warnings := c.warnings
	c.warnings = nil
	return warnings
}

// inProcess is an HTTP client that runs a handler directly. To the handler, each call appears to come from the visitor, so
// authentication, rate limits and the audit log treat it like any other.
type inProcess struct{ handler http.Handler }

func (t inProcess) Do(out *http.Request) (*http.Response, error) {
	c := out.Context().Value(callerKey{}).(*caller)
	in := out.Clone(out.Context())
	in.RemoteAddr, in.TLS = c.origin.RemoteAddr, c.origin.TLS
	in.Header["Authorization"] = c.authorization
	for _, name := range []string{"X-Forwarded-For", "Traceparent", "Tracestate"} {
		in.Header[name] = c.origin.Header[name]
	}
	if c.withholdsAudited {
		in.Header.Set("Carillon-Redact", redactAudited)
	}
	if in.Body == nil {
		in.Body = http.NoBody
	}
	defer in.Body.Close()

	res := &response{header: http.Header{}, status: http.StatusOK}
	t.handler.ServeHTTP(res, in)

	c.mu.Lock()
	defer c.mu.Unlock()
	for _, w := range warning.Read(res.header) {
		c.warnings = append(c.warnings, w.Message)
		if w.Code == warning.PayloadWithheld {
			c.isUnaudited.Store(true)
		}
	}
	return &http.Response{
		StatusCode: res.status, Header: res.header, Body: io.NopCloser(&res.body), ContentLength: int64(res.body.Len()),
		ProtoMajor: 1, ProtoMinor: 1, Request: out,
	}, nil
}

// response is an http.ResponseWriter that keeps the response in memory.
type response struct {
	header http.Header
	status int
	body   bytes.Buffer
}

func (r *response) Header() http.Header         { return r.header }
func (r *response) WriteHeader(status int)      { r.status = status }
func (r *response) Write(p []byte) (int, error) { return r.body.Write(p) }
