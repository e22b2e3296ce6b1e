package route

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"runtime/debug"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/internal/peerrpc"
	"github.com/carillon-scheduler/carillon/node/replica"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1/clusterv1connect"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/proto/codec"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// Member serves the membership and administration calls, which this package only transports. Its methods must be safe for
// concurrent use.
type Member interface {
	Probe(ctx context.Context, req *clusterv1.ProbeRequest) (*clusterv1.ProbeResponse, error)
	Join(ctx context.Context, req *clusterv1.JoinRequest) (*clusterv1.JoinResponse, error)
	NodeStatus(ctx context.Context, req *clusterv1.NodeStatusRequest) (*clusterv1.NodeStatusResponse, error)
	// Verification returns what this node's replica of a shard found when it applied a Verify command.
	Verification(ctx context.Context, req *clusterv1.VerificationRequest) (*clusterv1.VerificationResponse, error)
	// Transfer hands over leaderships of this node. It returns a reason for each one that has not moved when ctx ends.
	Transfer(ctx context.Context, req *clusterv1.TransferRequest) (*clusterv1.TransferResponse, error)
}

// HandlerConfig configures the called side.
type HandlerConfig struct {
	// Self is this node's store uuid.
	Self string
	// Local returns the node's replicas and dispatcher, or nil while the node is starting. It is called for every request.
	Local func() Local
	// Suspects reports whether a store may be unable to receive from this node, in which case its polls are rejected. It is
	// called for every poll and may be nil.
	Suspects func(store string) bool
	// Poller returns the node's Poller. It is called only once Local has returned the node's replicas.
	Poller func() *Poller
	Member Member
	Logger *slog.Logger
	// Tracer continues the traces of forwarded commands. It may be nil.
	Tracer trace.Tracer
	// Env replaces the system clock. Only the simulation sets it.
	Env Env
}

// NewService returns the service that NewHandler serves, without the HTTP layer. The simulation calls it directly, with
// contexts from TrackDelivery.
func NewService(cfg HandlerConfig) clusterv1connect.NodeServiceHandler { return newServer(cfg) }

func newServer(cfg HandlerConfig) *server {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Env == nil {
		cfg.Env = systemEnv{}
	}
	if cfg.Tracer == nil {
		cfg.Tracer = noop.Tracer{}
	}
	return &server{cfg: cfg}
}

// TrackDelivery returns the context for one call to the service. If the response cannot be delivered, the transport calls
// undelivered after the handler has returned, which releases the leases in the response.
func TrackDelivery(ctx context.Context) (_ context.Context, undelivered func()) {
	undo := func() {}
	return context.WithValue(ctx, undoKey{}, &undo), func() { undo() }
}

// NewHandler returns the handler for calls from other nodes, and the path at which to mount it on the cluster listener. It
// serves every call from this node, and needs no shutdown of its own.
func NewHandler(cfg HandlerConfig) (path string, handler http.Handler) {
	s := newServer(cfg)
	calls := peerrpc.NewServer(s.recovering)
	clusterv1connect.RegisterNodeServiceHandler(calls, s)
	path, inner := peerrpc.Handler(calls,
		connecthttp.WithCodecs(codec.Proto{}), connecthttp.WithCompressors(), connecthttp.WithReadMaxBytes(maxMessageBytes))
	unary := httpserver.Limit(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.serve(inner, w, r) }), maxMessageBytes)
	return path, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == clusterv1connect.NodeServiceRowsProcedure {
			serveRows(inner, w, r) // a stream, with deadlines of its own
			return
		}
		unary.ServeHTTP(w, r)
	})
}

// server implements the node service.
type server struct{ cfg HandlerConfig }

var _ clusterv1connect.NodeServiceHandler = (*server)(nil)

// delivery wraps a ResponseWriter to detect a response that could not be written.
type delivery struct {
	http.ResponseWriter
	written int
	err     error
}

// undoKey is the context key of the *func() that releases the leases in a response.
type undoKey struct{}

func (d *delivery) Write(b []byte) (int, error) {
	n, err := d.ResponseWriter.Write(b)
	d.written += n
	if err != nil {
		d.err = err
	}
	return n, err
}

// Unwrap lets http.ResponseController reach the server's writer.
func (d *delivery) Unwrap() http.ResponseWriter { return d.ResponseWriter }

// serve handles a unary call and releases the leases in a response that was not sent. A small response stays in the HTTP
// server's buffer until serve returns, so only the request's context shows that its caller is gone.
func (s *server) serve(inner http.Handler, w http.ResponseWriter, r *http.Request) {
	d := &delivery{ResponseWriter: w}
	ctx, undelivered := TrackDelivery(r.Context())
	inner.ServeHTTP(d, r.WithContext(ctx))
	isGone := d.err != nil || d.written <= bufferedBytes && r.Context().Err() != nil
	if isGone {
		undelivered()
	}
}

// recovering is an interceptor that logs a handler's panic and returns an internal error to the caller.
func (s *server) recovering(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) (err error) {
		defer func() {
			if p := recover(); p != nil {
				s.cfg.Logger.Error("handler panicked", "procedure", spec.Procedure, "panic", p, "stack", string(debug.Stack()))
				err = connect.NewError(connect.CodeInternal, "internal error")
			}
		}()
		return next(ctx, spec, stream)
	}
}

// local returns this node's Local after checking that the call is addressed to this store.
func (s *server) local(store string) (Local, error) {
	if store != s.cfg.Self {
		return nil, connect.Errorf(connect.CodeFailedPrecondition, "this is store %s, not %s", s.cfg.Self, store)
	}
	if local := s.cfg.Local(); local != nil {
		return local, nil
	}
	return nil, connect.NewError(connect.CodeUnavailable, "the node is starting")
}

// Probe, Join and NodeStatus delegate to Member.
func (s *server) Probe(ctx context.Context, req *clusterv1.ProbeRequest) (*clusterv1.ProbeResponse, error) {
	res, err := s.cfg.Member.Probe(ctx, req)
	if err != nil { // the caller logs the reason, which a plain error would not carry
		return nil, connect.NewError(connect.CodeFailedPrecondition, err.Error())
	}
	return res, nil
}

func (s *server) Join(ctx context.Context, req *clusterv1.JoinRequest) (*clusterv1.JoinResponse, error) {
	return s.cfg.Member.Join(ctx, req)
}

func (s *server) NodeStatus(ctx context.Context, req *clusterv1.NodeStatusRequest) (*clusterv1.NodeStatusResponse, error) {
	return s.cfg.Member.NodeStatus(ctx, req)
}

// Transfer responds shortly before the caller's deadline with the results known by then.
func (s *server) Transfer(ctx context.Context, req *clusterv1.TransferRequest) (*clusterv1.TransferResponse, error) {
	if _, err := s.local(req.Store); err != nil {
		return nil, err
	}
	if n := len(req.Handovers); n > maxHandovers {
		return nil, connect.Errorf(connect.CodeInvalidArgument, "%d handovers; at most %d are allowed", n, maxHandovers)
	}
	ctx, cancel := s.beforeDeadline(ctx)
	defer cancel()
	return s.cfg.Member.Transfer(ctx, req)
}

// Verification implements the service.
func (s *server) Verification(ctx context.Context, req *clusterv1.VerificationRequest) (*clusterv1.VerificationResponse, error) {
	if _, err := s.local(req.Store); err != nil {
		return nil, err
	}
	return s.cfg.Member.Verification(ctx, req)
}

// Propose implements the service.
func (s *server) Propose(ctx context.Context, req *clusterv1.ProposeRequest) (*clusterv1.ProposeResponse, error) {
	local, err := s.local(req.Store)
	if err != nil {
		return nil, err
	}
	if n := len(req.Commands); n > maxCallCommands {
		return nil, connect.Errorf(connect.CodeInvalidArgument, "%d commands; at most %d are allowed", n, maxCallCommands)
	}
	cmds := make([]shard.Command, len(req.Commands))
	for i, c := range req.Commands {
		if c.Command == nil {
			return nil, connect.Errorf(connect.CodeInvalidArgument, "command %d is missing", i)
		}
		cmds[i] = shard.Command{Shard: c.Shard, Command: c.Command}
	}
	ctx, cancel := s.beforeDeadline(ctx)
	defer cancel()
	ctx, end := s.continueTrace(ctx, "propose")
	defer end()
	res := &clusterv1.ProposeResponse{Outcomes: make([]*clusterv1.Outcome, len(cmds))}
	for i, o := range proposeLocally(ctx, local, cmds, req.CanWait) {
		if o.Err != nil && encodeFailure(o.Err).Kind == clusterv1.FailureKind_FAILURE_KIND_INTERNAL {
			s.cfg.Logger.Error("forwarded command failed", slog.Any("shard", cmds[i].Shard), slog.Any("error", o.Err))
		}
		res.Outcomes[i] = encodeOutcome(&o)
	}
	return res, nil
}

// beforeDeadline returns a context that ends shortly before the caller's deadline, so that the outcomes known by then still
// reach the caller. One stalled shard must not make the outcomes of the others ambiguous.
func (s *server) beforeDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return s.cfg.Env.WithTimeout(ctx, attemptTimeout)
	}
	left := deadline.Sub(s.cfg.Env.Now())
	return s.cfg.Env.WithTimeout(ctx, left-min(responseMargin, left/4))
}

// Poll implements the service.
func (s *server) Poll(ctx context.Context, req *clusterv1.PollRequest) (*clusterv1.PollResponse, error) {
	local, err := s.local(req.Store)
	if err != nil {
		return nil, err
	}
	if s.cfg.Suspects != nil && s.cfg.Suspects(req.From) {
		// A node that can send but not receive keeps polling, and every lease granted to it would be lost until it expires.
		return nil, connect.NewError(connect.CodeUnavailable, "the calling node cannot receive from this node")
	}
	leases, err := local.Poll(ctx, backend.PollRequest{
		ClaimID: req.ClaimId, Worker: req.Worker, Queues: req.Queues, Weights: req.Weights,
		Max: int(min(req.Max, dispatch.MaxLeasesPerPoll+1)), LeaseMS: req.LeaseMs, Wait: time.Duration(req.WaitMs) * time.Millisecond,
		MaxBytes: int(min(req.MaxBytes, maxResponseBytes)), Continued: req.Continued, CanWait: req.CanWait, Prefetch: int(req.Prefetch),
	})
	inDoubt := errors.Is(err, dispatch.ErrInDoubt)
	if err != nil && !inDoubt {
		return nil, rpcerror.Wrap(pollCode(err), err)
	}
	if fit := countFitting(leases); fit < len(leases) {
		local.Release(leases[fit:])
		leases = leases[:fit]
	}
	releaseIfUndelivered(ctx, local.Release, leases)
	more := local.Offers(req.Queues)
	s.cfg.Poller().adopt(req, len(leases), len(more) > 0)
	return &clusterv1.PollResponse{Executions: leases, More: more, InDoubt: inDoubt}, nil
}

// countFitting returns how many of the executions fit in one response. The first always fits.
func countFitting(executions []*storagev1.Execution) int {
	size := 0
	for i, e := range executions {
		if size += e.SizeVT(); size > maxResponseBytes && i > 0 {
			return i
		}
	}
	return len(executions)
}

// pollCode maps a poll's error to a status code. The caller uses the code to decide whether leases may have been granted;
// see hadNoEffect.
func pollCode(err error) connect.Code {
	switch {
	case errors.Is(err, dispatch.ErrTooManyPolls):
		return connect.CodeResourceExhausted
	case errors.Is(err, dispatch.ErrClaimInUse):
		return connect.CodeAlreadyExists
	case errors.Is(err, dispatch.ErrInvalidPoll):
		return connect.CodeInvalidArgument
	case errors.Is(err, replica.ErrStopped):
		return connect.CodeUnavailable
	case errors.Is(err, context.Canceled):
		return connect.CodeCanceled
	case errors.Is(err, context.DeadlineExceeded):
		return connect.CodeDeadlineExceeded
	}
	return connect.CodeInternal
}

// releaseIfUndelivered arranges for the leases to be released if the response is not sent.
func releaseIfUndelivered(ctx context.Context, release func([]*storagev1.Execution), leases []*storagev1.Execution) {
	if undo, ok := ctx.Value(undoKey{}).(*func()); ok && len(leases) > 0 {
		*undo = func() { release(leases) }
	}
}

// Held returns the live leases of a claim and ends its open poll. It grants none, so nothing is released if the response is lost.
func (s *server) Held(ctx context.Context, req *clusterv1.HeldRequest) (*clusterv1.HeldResponse, error) {
	local, err := s.local(req.Store)
	if err != nil {
		return nil, err
	}
	leases, shards, err := local.Held(req.ClaimId)
	if err != nil {
		return nil, rpcerror.Wrap(connect.CodeInternal, err)
	}
	return &clusterv1.HeldResponse{Executions: leases[:countFitting(leases)], Shards: shards}, nil
}

// Release implements the service.
func (s *server) Release(ctx context.Context, req *clusterv1.ReleaseRequest) (*clusterv1.ReleaseResponse, error) {
	local, err := s.local(req.Store)
	if err != nil {
		return nil, err
	}
	leases := make([]*storagev1.Execution, len(req.Leases))
	for i, l := range req.Leases {
		leases[i] = &storagev1.Execution{
			Tenant: l.Tenant, JobId: l.JobId, Incarnation: l.Incarnation, Kind: l.Kind, NominalMs: l.NominalMs,
			Discriminator: l.Discriminator, Fencing: l.Fencing, Worker: l.Worker, ClaimId: l.ClaimId,
		}
	}
	s.cfg.Poller().loadTemplates(context.WithoutCancel(ctx), local, leases)
	local.Release(leases)
	return &clusterv1.ReleaseResponse{}, nil
}

// encodeLease returns the fields that identify a lease in a Release call.
func encodeLease(e *storagev1.Execution) *clusterv1.LeaseRef {
	return &clusterv1.LeaseRef{
		Tenant: e.Tenant, JobId: e.JobId, Incarnation: e.Incarnation, Kind: e.Kind, NominalMs: e.NominalMs,
		Discriminator: e.Discriminator, Fencing: e.Fencing, Worker: e.Worker, ClaimId: e.ClaimId,
	}
}
