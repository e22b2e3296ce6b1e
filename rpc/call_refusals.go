package rpc

import (
	"cmp"
	"net/http"
	"strconv"
	"time"

	"connectrpc.com/connect"
)

// countRefusal counts a call that ended before it reached its handler, because it was unauthenticated, malformed, too large or
// shed. Requests for unknown paths are not calls, and are not counted, so that callers cannot create series.
func (s *server) countRefusal(c *exchange, start time.Time) {
	if c.procedure != "" && !c.counted {
		s.cfg.Metrics.Called(c.procedure, c.refusalCode().String(), time.Since(start))
	}
}

// refusalCode reads the error code from the response, because Connect reports nothing else about a request that it rejects.
func (c *exchange) refusalCode() connect.Code {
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
	case httpStatus[connect.CodeCanceled]:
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
