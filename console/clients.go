package console

import (
	"context"
	"net/http"
	"sync"
	"sync/atomic"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/warning"
	api "github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// clients call the API in process. Use them through call, which names the visitor.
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

func newClients(transport connect.Transport) *clients {
	c := connect.NewClient(transport)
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
	res, isIsolated, err := callAs(r.ctx, r.caller, redact, method, req)
	if isIsolated && connect.CodeOf(err) == connect.CodeUnavailable {
		if retry, ok := r.staleRetry(req); ok {
			res, _, err = callAs(r.ctx, r.caller, redact, method, retry.(*Req))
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

// takeWarnings returns the warnings of the calls so far, and forgets them.
func (c *caller) takeWarnings() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	warnings := c.warnings
	c.warnings = nil
	return warnings
}

// callAs makes one call that appears to come from the visitor, so that authentication, rate limits and the audit log treat it like
// any other.
func callAs[Req, Res any](
	ctx context.Context, c *caller, redact string, method func(context.Context, *Req) (*Res, error), req *Req,
) (res *Res, isIsolated bool, err error) {
	ctx, info := connect.NewClientContext(access.WithOrigin(ctx, access.Origin{Address: c.origin.RemoteAddr, TLS: c.origin.TLS}))
	header := info.RequestHeader()
	header.SetValues("Authorization", c.authorization)
	for _, name := range []string{"X-Forwarded-For", "Traceparent", "Tracestate"} {
		header.SetValues(name, c.origin.Header[name])
	}
	if c.withholdsAudited {
		redact = redactAudited
	}
	if redact != "" {
		header.Set("Carillon-Redact", redact)
	}
	res, err = method(ctx, req)

	c.mu.Lock()
	defer c.mu.Unlock()
	for _, w := range warning.Read(info.ResponseHeader()) {
		c.warnings = append(c.warnings, w.Message)
		if w.Code == warning.PayloadWithheld {
			c.isUnaudited.Store(true)
		}
	}
	return res, info.ResponseHeader().Has("Carillon-Isolated"), err
}
