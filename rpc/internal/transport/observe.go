package transport

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"runtime/debug"
	"strconv"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
)

// countRefusal counts a call that ended before it reached its handler, because it was unauthenticated, malformed, too large or
// shed. Requests for unknown paths are not calls, and are not counted, so that callers cannot create series.
func (s *Server) countRefusal(c *exchange, start time.Time) {
	if c.procedure != "" && !c.counted {
		s.cfg.Metrics.Called(c.procedure, c.refusalCode().String(), time.Since(start))
	}
}

// refusalCode reads the error code from the response, because Connect reports nothing else about a request that it rejects.
func (c *exchange) refusalCode() connect.Code {
	if c.refusal != 0 {
		return c.refusal
	}
	const grpcStatus = "Grpc-Status"
	if code, err := strconv.ParseUint(cmp.Or(c.Header().Get(grpcStatus), c.Header().Get(http.TrailerPrefix+grpcStatus)), 10, 32); err == nil {
		return connect.Code(code)
	}
	switch c.status {
	case http.StatusUnauthorized:
		return connect.CodeUnauthenticated
	case http.StatusTooManyRequests:
		return connect.CodeResourceExhausted
	case http.StatusServiceUnavailable:
		return connect.CodeUnavailable
	case http.StatusMethodNotAllowed, http.StatusNotImplemented:
		return connect.CodeUnimplemented
	case http.StatusGatewayTimeout:
		return connect.CodeDeadlineExceeded
	case apierror.HTTPStatus[connect.CodeCanceled]:
		return connect.CodeCanceled
	case http.StatusBadRequest, http.StatusRequestEntityTooLarge, http.StatusUnsupportedMediaType:
		return connect.CodeInvalidArgument
	}
	return connect.CodeUnknown
}

// WriteHeader notes the response's status.
func (c *exchange) WriteHeader(status int) {
	c.status = status
	c.Transfer.WriteHeader(status)
}

// observed wraps a handler: a panic becomes an internal error, errors become Connect's, and the call is counted.
func observed(s *Server, procedure string, handle call.Handler) call.Handler {
	return func(ctx context.Context, req proto.Message) (res proto.Message, err error) {
		start := time.Now()
		defer func() {
			if p := recover(); p != nil {
				res, err = nil, s.panicked(ctx, procedure, p)
			}
			err = s.finish(ctx, procedure, start, err)
		}()
		c := ctx.Value(exchangeKey{}).(*exchange)
		c.counted = true
		c.body.decoded(req)
		if res, err = handle(ctx, req); err == nil && len(c.call.Warnings) > 0 {
			c.call.SendWarnings(req, res)
		}
		return res, err
	}
}

// panicked logs a handler's panic, and returns the error for its caller.
func (s *Server) panicked(ctx context.Context, procedure string, value any) error {
	s.cfg.Logger.Error("handler panicked", slog.String("procedure", procedure), slog.Any("panic", value),
		slog.String("request_id", call.From(ctx).RequestID), slog.String("stack", string(debug.Stack())))
	return connect.NewError(connect.CodeInternal, "internal error")
}

func (s *Server) logInternalError(ctx context.Context, procedure string, err error) {
	s.cfg.Logger.Error("request failed with an internal error", slog.String("procedure", procedure),
		slog.String("request_id", call.From(ctx).RequestID), slog.Any("error", err))
}

// finish maps the error of a call, counts and logs it.
func (s *Server) finish(ctx context.Context, procedure string, start time.Time, err error) error {
	took, code := time.Since(start), "ok"
	var apiErr error
	if err != nil {
		connectErr, known := apierror.From(err)
		if !known {
			s.logInternalError(ctx, procedure, err)
		}
		apiErr, code = connectErr, connectErr.Code().String()
	}
	s.cfg.Metrics.Called(procedure, code, took)
	if s.cfg.Logger.Enabled(ctx, slog.LevelDebug) {
		s.cfg.Logger.LogAttrs(ctx, slog.LevelDebug, "call", slog.String("procedure", procedure), slog.String("code", code),
			slog.Duration("took", took), slog.String("request_id", call.From(ctx).RequestID))
	}
	return apiErr
}
