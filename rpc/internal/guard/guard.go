// Package guard authenticates callers, checks their grants against the facts that each call declares in the proto files, applies
// rate limits, records privileged calls in the audit log, and redacts responses.
//
// The transport passes every handler through Wrap. A handler uses CallerOf for decisions about single items. A Guard is safe for
// concurrent use, whereas a Caller belongs to its request's goroutine.
package guard

import (
	"cmp"
	"context"
	"errors"
	"log/slog"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// Unrestricted has the permissions of every caller unless the mode is enforce.
var Unrestricted = &access.Principal{Name: access.Anonymous, Grants: []access.Grant{access.Unrestricted()}}

// Guard applies authentication, authorization, rate limits and auditing to calls. It runs on the node that receives a call; what
// that node forwards to others is trusted. It is safe for concurrent use.
type Guard struct {
	authenticator access.Authenticator
	limiter       access.Limiter
	audit         access.AuditLog
	state         *State
	log           *slog.Logger
	Pools         *call.Pools
}

// State is what the guard reads to find the queue or tenant of something that a request names only by id.
type State struct {
	shard.Source
	backend.PauseStore
}

// New returns a guard. Each of the first three arguments may be Unguarded.
func New(authenticator access.Authenticator, limiter access.Limiter, audit access.AuditLog, state State, log *slog.Logger) *Guard {
	return &Guard{authenticator: authenticator, limiter: limiter, audit: audit, state: &state, log: log, Pools: call.NewPools()}
}

// Authenticate identifies the caller. It runs before the request's body is read, so that a caller without credentials cannot
// make the node allocate memory.
func (g *Guard) Authenticate(c *Caller) error {
	c.Mode, c.Effective = g.authenticator.Mode(), Unrestricted
	c.source = access.Caller{Identity: access.Anonymous, Address: g.limiter.Address(c.request)}
	c.call.Actor = access.Anonymous
	principal, err := g.authenticator.Authenticate(c.request)
	switch {
	case err == nil:
		c.Principal, c.source.Identity, c.call.Actor = principal, principal.Name, principal.Name
		if c.Mode == access.Enforce {
			c.Effective = principal
		}
		return nil
	case c.Mode == access.Off:
		return nil
	case c.Mode == access.Enforce && errors.Is(err, access.ErrUnverifiable):
		return &shard.Unavailable{Reason: err.Error(), RetryAfter: securityRetryAfter}
	}
	c.Principal = nil
	denial := rpcerror.Wrap(connect.CodeUnauthenticated, err)
	if c.deny(denial) == nil {
		return nil
	}
	return cmp.Or[error](g.limiter.TakeFailure(c.source.Address), denial)
}

// deny reports that the call, or one of its items, is not allowed. It returns denial if the mode is enforce, and otherwise nil.
func (c *Caller) deny(denial error) error {
	if c.Mode == access.Off {
		return nil
	}
	if !c.denied { // a batch counts once
		c.denied = true
		incident, outcome := access.Denied, connect.CodeOf(denial).String()
		switch {
		case c.Mode == access.Report:
			incident, outcome = access.WouldDeny, "would_deny"
		case c.Principal == nil:
			incident = access.Unauthenticated
		}
		c.guard.limiter.Observe(c.source, incident)
		c.guard.audit.Count(c.action(access.CategoryDenial), outcome)
	}
	if c.Mode == access.Report {
		return nil
	}
	return denial
}

// authorize runs check with the caller's permissions. Unless the mode is enforce, a denial is at most reported, and check runs
// again with all permissions so that it describes the whole call.
func (c *Caller) authorize(ctx context.Context, check func(*scope) error) error {
	s := &c.scope
	if c.Mode != access.Off && c.Principal != nil {
		*s = scope{ctx: ctx, guard: c.guard, principal: c.Principal}
		err := check(s)
		if connect.CodeOf(err) == connect.CodePermissionDenied {
			_ = c.deny(err) // the result is err or nil, as below
		}
		if err == nil || c.Mode == access.Enforce {
			return err
		}
	}
	*s = scope{ctx: ctx, guard: c.guard, principal: Unrestricted}
	return check(s)
}

// recoveryCalls are what an operator needs to assess an outage and to fail over, which is when access records cannot be confirmed.
var recoveryCalls = map[string]bool{"FailOver": true, "GetClock": true, "GetCluster": true, "GetRegions": true, "WhoAmI": true}

// requireConfirmed refuses a caller whose grants come from access records that are too old. Another node may serve the call.
func (c *Caller) requireConfirmed() error {
	if c.Effective.Unconfirmed == nil || recoveryCalls[c.call.Name] {
		return nil
	}
	return &shard.Unavailable{Reason: c.Effective.Unconfirmed.Error(), RetryAfter: securityRetryAfter}
}

// admit authorizes a decoded request and charges it to the rate limits.
func (c *Caller) admit(ctx context.Context, r Rule, req proto.Message) error {
	calls := c.rateOf(req)
	if !r.IsReport && !r.IsVersionCheck {
		if err := c.requireConfirmed(); err != nil {
			return err
		}
		if err := c.guard.limiter.TakeCaller(c.source, calls); err != nil {
			return err
		}
	}
	if err := c.authorizeAndCharge(ctx, calls, func(s *scope) error { return r.check(s, req) }); err != nil {
		return err
	}
	c.debounced = c.scope.debounced
	return c.openPageToken(req)
}

// rateOf returns how many calls a request counts as in the rate limits.
func (c *Caller) rateOf(req proto.Message) int {
	items := 1
	switch req := req.(type) {
	case *carillonv1.BatchCallsRequest: // each of its calls is charged when it is made
		return 0
	case *carillonv1.BatchCreateJobsRequest:
		items = countJobs(req)
	case *carillonv1.SyncSchedulesRequest:
		items = len(req.Jobs)
	}
	if c.isForServer {
		return 0
	}
	return min(max(items, 1), limits.MaxBatchItems)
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

// AdmitItem authorizes one job of a batch and charges it to its tenant.
func (c *Caller) AdmitItem(ctx context.Context, job *carillonv1.JobSpec) error {
	if job == nil {
		return apierror.InvalidField("job", "is required")
	}
	return c.authorizeAndCharge(ctx, 1, func(s *scope) error {
		return cmp.Or(s.newJob(job.GetTenant(), job), needDebouncedSteps(s, c.debounced[job]))
	})
}

// authorizeAndCharge charges the tenant only after the check, so that nobody can use up another tenant's rate.
func (c *Caller) authorizeAndCharge(ctx context.Context, calls int, check func(*scope) error) error {
	if err := c.authorize(ctx, check); err != nil {
		return err
	}
	if tenant := c.scope.tenant; calls > 0 && validate.IsName(tenant) {
		return c.guard.limiter.TakeTenant(tenant, calls)
	}
	return nil
}

// Wrap wraps a handler with the rule of its procedure.
func Wrap(r Rule, handle call.Handler) call.Handler {
	return func(ctx context.Context, req proto.Message) (res proto.Message, err error) {
		c := CallerOf(ctx)
		if err := c.admit(ctx, r, req); err != nil {
			return nil, c.observe(err)
		}
		if pool := c.guard.Pools.ForWait(req); pool != nil {
			leave, err := pool.Enter(c.PoolIdentity())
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
		res, err = handle(c.restrictLists(ctx, r), req)
		if r.IsReport && !c.hasValidLease { // so nothing was done
			err = cmp.Or(c.guard.limiter.TakeCaller(c.source, 1), err)
		}
		if err == nil && call.WaitsForResult(req) {
			err = c.reauthorize(ctx, func(s *scope) error { return s.need(access.Read, anyName, anyName) })
		}
		if err == nil {
			err = c.release(ctx, r, req, res, finish != nil)
		}
		if err != nil {
			return nil, c.observe(err)
		}
		return res, nil
	}
}

// restrictLists hides from the queries of a paged call the events, and the queues of its tenant, that the caller may not read.
func (c *Caller) restrictLists(ctx context.Context, r Rule) context.Context {
	tenant, principal := c.scope.tenant, c.Effective
	if r.Facts.Page != carillonv1.CallFacts_PAGE_ITEMS || c.MayRead(access.All, access.All) {
		return ctx
	}
	ctx = reads.WithHiddenEvents(ctx)
	if tenant == "" || c.MayRead(tenant, access.All) {
		return ctx
	}
	return reads.WithVisibleQueues(ctx, func(queue string) bool { return principal.Allows(access.Read, tenant, cmp.Or(queue, access.All)) })
}

// observe counts a not-found response toward the caller's alarm. It returns err.
func (c *Caller) observe(err error) error {
	if apiErr, _ := apierror.From(err); apiErr.Code() == connect.CodeNotFound {
		c.guard.limiter.Observe(c.source, access.NotFound)
	}
	return err
}

// release removes from a response what the caller may not see, and records a privileged read of payloads before they leave.
func (c *Caller) release(ctx context.Context, r Rule, req, res proto.Message, isAudited bool) error {
	if isAudited {
		recordReplacements(ctx, c, res)
	}
	f := filter{caller: c, redactPrivileged: c.isForServer}
	if err := f.response(res); err != nil {
		return err
	}
	f.privileged = max(f.privileged, c.searched)
	if isExport := isAudited && r.category == access.CategoryExport; f.privileged > 0 && !isExport {
		if err := c.recordPayloadRead(ctx, r, req, res, f.privileged); err != nil {
			return err
		}
	}
	return c.sealPageToken(res)
}
