package guard

import (
	"cmp"
	"context"
	"hash"
	"log/slog"
	"net/http"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
)

// Caller is the maker of one call, and what has been decided about its access. It is not safe for concurrent use.
type Caller struct {
	call    *call.Call
	guard   *Guard
	request *http.Request
	// Mode is the authentication mode that applies to the call.
	Mode   access.Mode
	source access.Caller
	// Principal is nil if the caller is anonymous.
	Principal *access.Principal
	// Effective has the permissions that apply: those of the principal under enforce, and otherwise all.
	Effective *access.Principal
	// scope describes what the latest check was about.
	scope scope
	// queues maps execution ids to queues; see NoteQueue.
	queues map[string]string
	// searched counts the privileged reads of a search; see SearchPermit.
	searched int
	// debounced keeps scope.debounced of a batch for the checks of its items.
	debounced debouncedSteps
	// denied is set once a denial has been reported, and hasValidLease once a lease token has been accepted.
	denied, hasValidLease bool
	// isForServer is set for a nested call with the purpose call.ForServer.
	isForServer bool
	// leaseMAC and macInput are reused for all lease tokens of the call.
	leaseMAC hash.Hash
	macInput []byte
	// hasSigningKey reports whether leaseMAC has the cluster's key.
	hasSigningKey bool
}

type callerKey struct{}

// Begin returns the caller of c, who has yet to be authenticated, and a context that holds both.
func (g *Guard) Begin(r *http.Request, c *call.Call) (context.Context, *Caller) {
	caller := &Caller{call: c, guard: g, request: r}
	return context.WithValue(call.NewContext(r.Context(), c), callerKey{}, caller), caller
}

// BeginNested returns the context for c, which the handler of ctx makes with its own caller's identity.
func BeginNested(ctx context.Context, c *call.Call, purpose call.Purpose) context.Context {
	outer := CallerOf(ctx)
	return context.WithValue(call.NewContext(ctx, c), callerKey{}, &Caller{
		call: c, guard: outer.guard, request: outer.request, Mode: outer.Mode, source: outer.source, Principal: outer.Principal,
		Effective: outer.Effective, isForServer: purpose == call.ForServer,
	})
}

// CallerOf returns the caller that ctx belongs to. A handler that is called directly gets one without restrictions.
func CallerOf(ctx context.Context) *Caller {
	if c, ok := ctx.Value(callerKey{}).(*Caller); ok {
		return c
	}
	g := New(Unguarded{}, Unguarded{}, Unguarded{}, State{}, slog.Default())
	return &Caller{call: call.From(ctx), guard: g, Mode: access.Off, Effective: Unrestricted}
}

// Subject returns what the call was last checked for: the kind and name of an object, and its tenant and queue.
func (c *Caller) Subject() (kind, name, tenant, queue string) {
	return c.scope.kind, c.scope.name, c.scope.tenant, c.scope.queue
}

// AuthorizeMetrics checks a request for the metrics, whose labels name the queues and tenants of the whole cluster.
func (c *Caller) AuthorizeMetrics(ctx context.Context) error {
	c.call.Name = "Metrics"
	return c.authorize(ctx, func(s *scope) error { return s.object(access.Read, "metrics", "", allNames, allNames) })
}

// HidesConflict reports whether the differing fields must be left out because the existing job may be in a queue that the caller
// cannot read. They would confirm guesses about it.
func (c *Caller) HidesConflict(create *storagev1.CreateJob, refusal *result.Refusal) bool {
	return refusal.Code == result.AlreadyExists && !c.MayRead(create.Tenant, access.All)
}

// AuthorizeRead checks the queue of an execution, for a handler whose errors would reveal something about it.
func (c *Caller) AuthorizeRead(e *storagev1.Execution) error {
	return c.requireRead(e.Tenant, e.Template.GetQueue())
}

// MayReadEvent reports whether the caller may see ev. An event without a tenant or queue needs a grant for all of them.
func (c *Caller) MayReadEvent(ev *storagev1.Event) bool {
	return c.MayRead(cmp.Or(ev.Tenant, access.All), cmp.Or(ev.Queue, access.All))
}

// MayDeliver checks a claim's permissions again after its wait.
func (c *Caller) MayDeliver(ctx context.Context, queues []string) error {
	return c.reauthorize(ctx, func(s *scope) error { return s.claim(queues) })
}

// reauthorize identifies the caller again and runs check, because its token may have been revoked during a long poll.
func (c *Caller) reauthorize(ctx context.Context, check func(*scope) error) error {
	if c.guard.authenticator.Mode() != access.Enforce {
		return nil
	}
	if err := c.guard.Authenticate(c); err != nil {
		return err
	}
	if err := c.requireConfirmed(); err != nil {
		return err
	}
	return c.authorizeFurther(ctx, check)
}

// authorizeFurther runs another check without changing what the call is recorded as being about.
func (c *Caller) authorizeFurther(ctx context.Context, check func(*scope) error) error {
	about := c.scope
	defer func() { c.scope = about }()
	return c.authorize(ctx, check)
}

// Owned returns an id that only this caller can produce, so that it cannot repeat another caller's claim or task.
func (c *Caller) Owned(id string) string {
	if c.Principal == nil {
		return id
	}
	return idhash.Derive("owner", c.Principal.Name) + ":" + id
}

// MayDeliverEvents checks the permissions for a read of events again after its wait.
func (c *Caller) MayDeliverEvents(ctx context.Context, f *carillonv1.EventFilter) error {
	return c.reauthorize(ctx, func(s *scope) error { return s.events(f) })
}

// AuthorizeConsumer checks the use of a stored event consumer. requirement describes isAllowed in a denial.
func (c *Caller) AuthorizeConsumer(ctx context.Context, name, requirement string, isAllowed func(*access.Principal) bool) error {
	return c.authorize(ctx, func(s *scope) error {
		if s.kind, s.name = "event-consumer", name; isAllowed(s.principal) {
			return nil
		}
		return connect.Errorf(connect.CodePermissionDenied,
			"%s may not use event consumer %q: that needs %s", s.principal.Name, name, requirement)
	})
}

// PoolIdentity returns the identity whose share the call uses. It is empty, for no limit, unless the mode is enforce: otherwise a
// caller could omit its credentials, and all anonymous callers would count as one.
func (c *Caller) PoolIdentity() string {
	if c.Mode != access.Enforce || c.Principal == nil {
		return ""
	}
	return c.Principal.Name
}
