package rpc

import (
	"context"
	"errors"
	"hash"
	"log/slog"
	"net/http"
	"runtime/debug"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/httpserver"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// bufferedBytes is how much of a response net/http buffers until the handler returns.
const bufferedBytes = 2 << 10

// Metrics records finished calls. Implementations must be safe for concurrent use and must not block.
type Metrics interface {
	// Called reports a finished call: code is "ok" or a Connect code in lower case.
	Called(procedure, code string, took time.Duration)
}

// exchange is one HTTP request and its response. It wraps the response writer to detect a response that could not be delivered.
// It is not safe for concurrent use; handlers run on the request's goroutine.
type exchange struct {
	*httpserver.Transfer
	writeErr error
	written  int
	// status is the response's HTTP status if one was set explicitly.
	status int
	// procedure is empty if the path is not that of an API call. counted is set once the call has been reported to Metrics.
	procedure string
	counted   bool
	body      intake
	call      call
	caller    *callerState
}

type exchangeKey struct{}

// call is what a handler knows about its request apart from the message, and what it adds to the response.
type call struct {
	// name is the name of the API call, or empty if the path is not that of one.
	name string
	// requestID is the caller's X-Request-Id or a generated one. It appears in the log, the response and the call's events.
	requestID string
	traceID   string
	// actor is the caller's identity.
	actor string
	// header is that of the response.
	header http.Header
	// warnings are sent with a successful response.
	warnings []callWarning
	// releaseBody returns the request's share of the node's memory budget.
	releaseBody func()
	// undelivered, if set, releases what the handler granted when the response cannot be delivered.
	undelivered func()
}

// handler serves one procedure. The response is nil if the error is not.
type handler func(ctx context.Context, req proto.Message) (proto.Message, error)

type callKey struct{}

// withCall returns a context that belongs to c.
func withCall(ctx context.Context, c *call) context.Context {
	return context.WithValue(ctx, callKey{}, c)
}

// callOf returns the call that ctx belongs to. A handler that is called directly gets an empty one.
func callOf(ctx context.Context) *call {
	if c, ok := ctx.Value(callKey{}).(*call); ok {
		return c
	}
	return &call{header: http.Header{}, releaseBody: func() {}}
}

// callerState is the maker of one call, and what has been decided about its access. It is not safe for concurrent use.
type callerState struct {
	call    *call
	guard   *guard
	request *http.Request
	// mode is the authentication mode that applies to the call.
	mode   access.Mode
	source access.Caller
	// principal is nil if the caller is anonymous.
	principal *access.Principal
	// effective has the permissions that apply: those of the principal under enforce, and otherwise all.
	effective *access.Principal
	// scope describes what the latest check was about.
	scope scope
	// queues maps execution ids to queues; see noteQueue.
	queues map[string]string
	// denied is set once a denial has been reported, and hasValidLease once a lease token has been accepted.
	denied, hasValidLease bool
	// leaseMAC and macInput are reused for all lease tokens of the call.
	leaseMAC hash.Hash
	macInput []byte
}

type callerKey struct{}

// begin returns the caller of c, who has yet to be authenticated, and a context that holds both.
func (g *guard) begin(r *http.Request, c *call) (context.Context, *callerState) {
	caller := &callerState{call: c, guard: g, request: r}
	return context.WithValue(withCall(r.Context(), c), callerKey{}, caller), caller
}

// callerOf returns the caller that ctx belongs to. A handler that is called directly gets one without restrictions.
func callerOf(ctx context.Context) *callerState {
	if c, ok := ctx.Value(callerKey{}).(*callerState); ok {
		return c
	}
	g := newGuard(unguarded{}, unguarded{}, unguarded{}, nil, slog.Default())
	return &callerState{call: callOf(ctx), guard: g, mode: access.Off, effective: unrestricted}
}

// subject returns what the call was last checked for: the kind and name of an object, and its tenant and queue.
func (c *callerState) subject() (kind, name, tenant, queue string) {
	return c.scope.kind, c.scope.name, c.scope.tenant, c.scope.queue
}

// authorizeMetrics checks a request for the metrics, whose labels name the queues and tenants of the whole cluster.
func (c *callerState) authorizeMetrics(ctx context.Context) error {
	c.call.name = "Metrics"
	return c.authorize(ctx, func(s *scope) error { return s.object(access.Read, "metrics", "", allNames, allNames) })
}

// newExchange reads the request id and trace id from the headers. Malformed values are ignored, since they are only diagnostic.
func newExchange(w http.ResponseWriter, r *http.Request) *exchange {
	var v violations
	id := r.Header.Get("X-Request-Id")
	if v.key("X-Request-Id", id); id == "" || len(v.list) > 0 {
		id = newID()
	}
	w.Header().Set("X-Request-Id", id)
	c := &exchange{Transfer: httpserver.NewTransfer(w, r)}
	c.call = call{requestID: id, traceID: traceID(r.Header.Get("Traceparent")), header: w.Header(), releaseBody: c.body.release}
	return c
}

// traceID returns the trace id of a W3C traceparent header, or "" if the header is malformed.
func traceID(traceparent string) string {
	// version "-" 32 hex digits "-" 16 hex digits "-" flags
	if len(traceparent) < 55 || traceparent[2] != '-' || traceparent[35] != '-' {
		return ""
	}
	id := traceparent[3:35]
	for i := range len(id) {
		if c := id[i]; (c < '0' || c > '9') && (c < 'a' || c > 'f') {
			return ""
		}
	}
	return id
}

// Write notes whether the response could be written.
func (c *exchange) Write(b []byte) (int, error) {
	n, err := c.Transfer.Write(b)
	c.written += n
	if err != nil {
		c.writeErr = err
	}
	return n, err
}

// Flush is needed by the gRPC protocols.
func (c *exchange) Flush() {
	if err := c.FlushError(); err != nil && !errors.Is(err, http.ErrNotSupported) {
		c.writeErr = err
	}
}

// newCommand returns an empty command that carries the call's request id, trace id and caller into the event log.
func newCommand(ctx context.Context) *storagev1.Command {
	c := callOf(ctx)
	return &storagev1.Command{RequestId: c.requestID, TraceId: c.traceID, Actor: c.actor}
}

// originOf returns the same as newCommand for a task, whose events are written after the call has returned.
func originOf(ctx context.Context) *storagev1.Origin {
	c := callOf(ctx)
	return &storagev1.Origin{RequestId: c.requestID, TraceId: c.traceID, Actor: c.actor}
}

// observed wraps a handler: a panic becomes an internal error, errors become Connect's, and the call is counted.
func observed(s *server, procedure string, handle handler) handler {
	return func(ctx context.Context, req proto.Message) (res proto.Message, err error) {
		start := time.Now()
		defer func() {
			if p := recover(); p != nil {
				s.cfg.Logger.Error("handler panicked", slog.String("procedure", procedure), slog.Any("panic", p),
					slog.String("request_id", callOf(ctx).requestID), slog.String("stack", string(debug.Stack())))
				res, err = nil, connect.NewError(connect.CodeInternal, errors.New("internal error"))
			}
			err = s.finish(ctx, procedure, start, err)
		}()
		c := ctx.Value(exchangeKey{}).(*exchange)
		c.counted = true
		c.body.decoded(req)
		if res, err = handle(ctx, req); err == nil && len(c.call.warnings) > 0 {
			c.call.sendWarnings(req, res)
		}
		return res, err
	}
}

// finish maps the error of a call, counts and logs it.
func (s *server) finish(ctx context.Context, procedure string, start time.Time, err error) error {
	took, code := time.Since(start), "ok"
	var apiErr error
	if err != nil {
		connectErr, known := callError(err)
		if !known {
			s.cfg.Logger.Error("request failed with an internal error", slog.String("procedure", procedure),
				slog.String("request_id", callOf(ctx).requestID), slog.Any("error", err))
		}
		apiErr, code = connectErr, connectErr.Code().String()
	}
	s.cfg.Metrics.Called(procedure, code, took)
	if s.cfg.Logger.Enabled(ctx, slog.LevelDebug) {
		s.cfg.Logger.LogAttrs(ctx, slog.LevelDebug, "call", slog.String("procedure", procedure), slog.String("code", code),
			slog.Duration("took", took), slog.String("request_id", callOf(ctx).requestID))
	}
	return apiErr
}
