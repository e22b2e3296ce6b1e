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

// call holds the state of one HTTP request. It also wraps the response writer, to detect a response that could not be
// delivered. It is not safe for concurrent use; handlers run on the request's goroutine.
type call struct {
	*httpserver.Transfer
	writeErr error
	written  int
	// status is the response's HTTP status if one was set explicitly.
	status int
	// procedure is empty if the path is not that of an API call. counted is set once the call has been reported to Metrics.
	procedure string
	counted   bool
	// body is the request's body.
	body intake

	// requestID is the caller's X-Request-Id or a generated one. It appears in the log, the response and the call's events.
	requestID string
	traceID   string
	callAccess
	// warnings are sent with a successful response.
	warnings []callWarning
	// undelivered, if set, releases what the handler granted when the response cannot be delivered.
	undelivered func()
}

// callAccess is the part of a call's state that belongs to the guard.
type callAccess struct {
	guard   *guard
	request *http.Request
	// name is the name of the API call, or empty if the path is not that of one.
	name string
	mode access.Mode
	// caller is the origin of the call. principal is nil if the caller is anonymous.
	caller    access.Caller
	principal *access.Principal
	// effective has the permissions that apply: those of principal under enforce, and otherwise all.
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

type callKey struct{}

// callOf returns the call that ctx belongs to. A handler that is called directly gets one without restrictions.
func callOf(ctx context.Context) *call {
	if c, ok := ctx.Value(callKey{}).(*call); ok {
		return c
	}
	return &call{callAccess: callAccess{guard: newGuard(nil, Options{}, nil), mode: access.Off, effective: unrestricted}}
}

// newCall reads the request id and trace id from the headers. Malformed values are ignored, since they are only diagnostic.
func newCall(w http.ResponseWriter, r *http.Request) *call {
	c := &call{Transfer: httpserver.NewTransfer(w, r)}
	var v violations
	if id := r.Header.Get("X-Request-Id"); id != "" {
		if v.key("X-Request-Id", id); len(v.list) == 0 {
			c.requestID = id
		}
	}
	if c.requestID == "" {
		c.requestID = newID()
	}
	c.traceID = traceID(r.Header.Get("Traceparent"))
	w.Header().Set("X-Request-Id", c.requestID)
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
func (c *call) Write(b []byte) (int, error) {
	n, err := c.Transfer.Write(b)
	c.written += n
	if err != nil {
		c.writeErr = err
	}
	return n, err
}

// Flush is needed by the gRPC protocols.
func (c *call) Flush() {
	if err := c.FlushError(); err != nil && !errors.Is(err, http.ErrNotSupported) {
		c.writeErr = err
	}
}

// command returns an empty command that carries the call's request id, trace id and caller into the event log.
func (c *call) command() *storagev1.Command {
	return &storagev1.Command{RequestId: c.requestID, TraceId: c.traceID, Actor: c.caller.Identity}
}

// origin returns the same for a task, whose events are written after the call has returned.
func (c *call) origin() *storagev1.Origin {
	return &storagev1.Origin{RequestId: c.requestID, TraceId: c.traceID, Actor: c.caller.Identity}
}

// observed wraps a handler: a panic becomes an internal error, errors become Connect's, and the call is counted.
func observed[Req, Res any](
	s *server, procedure string, handle func(context.Context, *Req) (*Res, error),
) func(context.Context, *Req) (*Res, error) {
	return func(ctx context.Context, req *Req) (res *Res, err error) {
		start := time.Now()
		defer func() {
			if p := recover(); p != nil {
				s.log.Error("handler panicked", slog.String("procedure", procedure), slog.Any("panic", p),
					slog.String("request_id", callOf(ctx).requestID), slog.String("stack", string(debug.Stack())))
				res, err = nil, connect.NewError(connect.CodeInternal, errors.New("internal error"))
			}
			err = s.finish(ctx, procedure, start, err)
		}()
		c := callOf(ctx)
		c.counted = true
		c.body.decoded(req)
		if res, err = handle(ctx, req); err == nil && len(c.warnings) > 0 {
			c.sendWarnings(any(req).(proto.Message), any(res).(proto.Message))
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
			s.log.Error("request failed with an internal error", slog.String("procedure", procedure),
				slog.String("request_id", callOf(ctx).requestID), slog.Any("error", err))
		}
		apiErr, code = connectErr, connectErr.Code().String()
	}
	if s.metrics != nil {
		s.metrics.Called(procedure, code, took)
	}
	if s.log.Enabled(ctx, slog.LevelDebug) {
		s.log.LogAttrs(ctx, slog.LevelDebug, "call", slog.String("procedure", procedure), slog.String("code", code),
			slog.Duration("took", took), slog.String("request_id", callOf(ctx).requestID))
	}
	return apiErr
}
