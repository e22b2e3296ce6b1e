package rpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/idhash"
	"github.com/carillon-scheduler/carillon/internal/shard"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// unrestricted has the permissions of every caller unless the mode is enforce.
var unrestricted = &access.Principal{Name: access.Anonymous, Grants: []access.Grant{access.Unrestricted()}}

// guard applies authentication, authorization, rate limits and auditing to calls. It runs on the node that receives a call; what
// that node forwards to others is trusted. It is safe for concurrent use.
type guard struct {
	authenticator access.Authenticator
	limiter       access.Limiter
	audit         access.AuditLog
	state         guardState
	log           *slog.Logger
	pools         *pools
}

// guardState is what the guard reads to find the queue or tenant of something that a request names only by id.
type guardState interface {
	shard.Source
	PauseRule(ctx context.Context, id string) (*storagev1.PauseRule, error)
}

// newGuard returns a guard. Each of the first three arguments may be Unguarded.
func newGuard(authenticator access.Authenticator, limiter access.Limiter, audit access.AuditLog, state guardState, log *slog.Logger) *guard {
	return &guard{authenticator: authenticator, limiter: limiter, audit: audit, state: state, log: log, pools: newPools()}
}

// authenticate identifies the caller. It runs before the request's body is read, so that a caller without credentials cannot
// make the node allocate memory.
func (g *guard) authenticate(c *callerState) error {
	c.mode, c.effective = g.authenticator.Mode(), unrestricted
	c.source = access.Caller{Identity: access.Anonymous, Address: g.limiter.Address(c.request)}
	c.call.actor = access.Anonymous
	principal, err := g.authenticator.Authenticate(c.request)
	switch {
	case err == nil:
		c.principal, c.source.Identity, c.call.actor = principal, principal.Name, principal.Name
		if c.mode == access.Enforce {
			c.effective = principal
		}
		return nil
	case c.mode == access.Off:
		return nil
	case c.mode == access.Enforce && errors.Is(err, access.ErrUnverifiable):
		return &shard.Unavailable{Reason: err.Error(), RetryAfter: securityRetryAfter}
	}
	c.principal = nil
	denial := connect.NewError(connect.CodeUnauthenticated, err)
	denial.Meta().Set("WWW-Authenticate", `Bearer realm="carillon"`)
	if c.deny(denial) == nil {
		return nil
	}
	return cmp.Or[error](g.limiter.TakeFailure(c.source.Address), denial)
}

// deny reports that the call, or one of its items, is not allowed. It returns denial if the mode is enforce, and otherwise nil.
func (c *callerState) deny(denial error) error {
	if c.mode == access.Off {
		return nil
	}
	if !c.denied { // a batch counts once
		c.denied = true
		incident, outcome := access.Denied, connect.CodeOf(denial).String()
		switch {
		case c.mode == access.Report:
			incident, outcome = access.WouldDeny, "would_deny"
		case c.principal == nil:
			incident = access.Unauthenticated
		}
		c.guard.limiter.Observe(c.source, incident)
		c.guard.audit.Count(c.action(access.CategoryDenial), outcome)
	}
	if c.mode == access.Report {
		return nil
	}
	return denial
}

// authorize runs check with the caller's permissions. Unless the mode is enforce, a denial is at most reported, and check runs
// again with all permissions so that it describes the whole call.
func (c *callerState) authorize(ctx context.Context, check func(*scope) error) error {
	s := &c.scope
	if c.mode != access.Off && c.principal != nil {
		*s = scope{ctx: ctx, guard: c.guard, principal: c.principal}
		err := check(s)
		if connect.CodeOf(err) == connect.CodePermissionDenied {
			_ = c.deny(err) // the result is err or nil, as below
		}
		if err == nil || c.mode == access.Enforce {
			return err
		}
	}
	*s = scope{ctx: ctx, guard: c.guard, principal: unrestricted}
	return check(s)
}

// admit authorizes a decoded request and charges it to the rate limits.
func (c *callerState) admit(ctx context.Context, r rule, req proto.Message) error {
	if !r.isReport {
		calls := 1
		if batch, ok := req.(*carillonv1.BatchCreateJobsRequest); ok {
			calls = min(max(countJobs(batch), 1), maxBatchItems)
		}
		if err := c.guard.limiter.TakeCaller(c.source, calls); err != nil {
			return err
		}
	}
	if err := c.authorizeAndCharge(ctx, func(s *scope) error { return r.check(s, req) }); err != nil {
		return err
	}
	return c.openPageToken(req)
}

// countJobs ignores empty items, with which clients keep the positions in a batch that they had to split.
func countJobs(batch *carillonv1.BatchCreateJobsRequest) (n int) {
	for _, item := range batch.Items {
		if item.GetJob() != nil {
			n++
		}
	}
	return n
}

// admitItem authorizes one job of a batch and charges it to its tenant.
func (c *callerState) admitItem(ctx context.Context, job *carillonv1.JobSpec) error {
	if job == nil {
		return invalidField("job", "is required")
	}
	return c.authorizeAndCharge(ctx, func(s *scope) error { return s.newJob(job.GetTenant(), job.GetQueue()) })
}

// authorizeAndCharge charges the tenant only after the check, so that nobody can use up another tenant's rate.
func (c *callerState) authorizeAndCharge(ctx context.Context, check func(*scope) error) error {
	if err := c.authorize(ctx, check); err != nil {
		return err
	}
	if tenant := c.scope.tenant; isValidName(tenant) {
		return c.guard.limiter.TakeTenant(tenant, 1)
	}
	return nil
}

// guarded wraps a handler with the rule of its procedure.
func guarded(r rule, handle handler) handler {
	return func(ctx context.Context, req proto.Message) (res proto.Message, err error) {
		c := callerOf(ctx)
		if err := c.admit(ctx, r, req); err != nil {
			return nil, c.observe(err)
		}
		if pool := c.guard.pools.forWait(req); pool != nil {
			leave, err := pool.enter(c.poolIdentity())
			if err != nil {
				return nil, err
			}
			defer leave()
		}
		finish, err := c.beginAudit(ctx, r)
		if err != nil {
			return nil, err
		}
		if finish != nil {
			defer func() { finish(outcomeOf(res != nil, err)) }()
		}
		res, err = handle(ctx, req)
		if r.isReport && !c.hasValidLease { // so nothing was done
			err = cmp.Or(c.guard.limiter.TakeCaller(c.source, 1), err)
		}
		if err == nil && waitsForResult(req) {
			err = c.reauthorize(ctx, func(s *scope) error { return s.need(access.Read, anyName, anyName) })
		}
		if err == nil {
			err = c.release(ctx, r, res, finish != nil)
		}
		if err != nil {
			return nil, c.observe(err)
		}
		return res, nil
	}
}

// observe counts a not-found response toward the caller's alarm. It returns err.
func (c *callerState) observe(err error) error {
	if apiErr, _ := callError(err); apiErr.Code() == connect.CodeNotFound {
		c.guard.limiter.Observe(c.source, access.NotFound)
	}
	return err
}

// release removes from a response what the caller may not see, and records a privileged read of payloads before they leave.
func (c *callerState) release(ctx context.Context, r rule, res proto.Message, isAudited bool) error {
	if isAudited {
		recordReplacements(ctx, c, res)
	}
	f := filter{caller: c}
	if err := f.response(res); err != nil {
		return err
	}
	if isExport := isAudited && r.category == access.CategoryExport; f.privileged > 0 && !isExport {
		read := c.action(access.CategoryPayloadRead)
		read.Detail = fmt.Sprintf("items=%d", f.privileged)
		err := c.recordEffect(ctx, read)
		if err != nil && r.category == access.CategoryChange { // the change has been made, so the call must not fail
			f.redactPrivileged = true
			err = f.response(res)
		}
		if err != nil {
			return err
		}
	}
	return c.sealPageToken(res)
}

// waitsForResult reports whether req is a long poll for a result.
func waitsForResult(req any) bool {
	get, _ := req.(*carillonv1.GetExecutionRequest)
	_, isWaitJob := req.(*carillonv1.WaitJobRequest)
	return isWaitJob || get.GetWait() != nil
}

// mayDeliver checks a claim's permissions again after its wait.
func (c *callerState) mayDeliver(ctx context.Context, queues []string) error {
	return c.reauthorize(ctx, func(s *scope) error { return s.claim(queues) })
}

// reauthorize identifies the caller again and runs check, because its token may have been revoked during a long poll.
func (c *callerState) reauthorize(ctx context.Context, check func(*scope) error) error {
	if c.guard.authenticator.Mode() != access.Enforce {
		return nil
	}
	if err := c.guard.authenticate(c); err != nil {
		return err
	}
	about := c.scope
	defer func() { c.scope = about }()
	return c.authorize(ctx, check)
}

// owned returns an id that only this caller can produce, so that it cannot repeat another caller's claim or task.
func (c *callerState) owned(id string) string {
	if c.principal == nil {
		return id
	}
	return idhash.Derive("owner", c.principal.Name) + ":" + id
}

// unguarded is the default authenticator, limiter and audit log. It lets everything pass and records nothing.
type unguarded struct{}

func (unguarded) Mode() access.Mode { return access.Off }

func (unguarded) Authenticate(*http.Request) (*access.Principal, error) {
	return nil, access.ErrNoCredentials
}

func (unguarded) SigningKey() []byte                                  { return nil }
func (unguarded) Address(*http.Request) string                        { return "" }
func (unguarded) TakeCaller(access.Caller, int) error                 { return nil }
func (unguarded) TakeTenant(string, int) error                        { return nil }
func (unguarded) TakeFailure(string) error                            { return nil }
func (unguarded) Observe(access.Caller, access.Incident)              {}
func (unguarded) Record(context.Context, access.Action, string) error { return nil }
func (unguarded) Count(access.Action, string)                         {}

func (unguarded) Begin(context.Context, access.Action) (func(string), error) {
	return func(string) {}, nil
}

// mayDeliverEvents checks the permissions for a read of events again after its wait.
func (c *callerState) mayDeliverEvents(ctx context.Context, f *carillonv1.EventFilter) error {
	return c.reauthorize(ctx, func(s *scope) error { return s.events(f) })
}

// authorizeConsumer checks the use of a stored event consumer. requirement describes isAllowed in a denial.
func (c *callerState) authorizeConsumer(ctx context.Context, name, requirement string, isAllowed func(*access.Principal) bool) error {
	return c.authorize(ctx, func(s *scope) error {
		if s.kind, s.name = "event-consumer", name; isAllowed(s.principal) {
			return nil
		}
		return connect.NewError(connect.CodePermissionDenied,
			fmt.Errorf("%s may not use event consumer %q: that needs %s", s.principal.Name, name, requirement))
	})
}
