package transport

import (
	"errors"
	"net/http"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// BufferedBytes is how much of a response net/http buffers until the handler returns.
const BufferedBytes = 2 << 10

// exchange is one request and its response. It wraps the response writer to detect a response that could not be delivered.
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
	// refusal is the code of an in-process call that has failed, which has no HTTP status to show it.
	refusal connect.Code
	body    intake
	page    pageMemory
	call    call.Call
	caller  *guard.Caller
	// retryKeys are the values of keyHeader.
	retryKeys []string
}

type exchangeKey struct{}

// newExchange reads the request id and trace id from the headers. Malformed values are ignored, since they are only diagnostic.
func newExchange(t *httpserver.Transfer, r *http.Request, response http.Header) *exchange {
	var v validate.Violations
	id := r.Header.Get("X-Request-Id")
	if v.Key("X-Request-Id", id); id == "" || len(v.List) > 0 {
		id = propose.NewID()
	}
	response.Set("X-Request-Id", id)
	c := &exchange{Transfer: t, retryKeys: r.Header[keyHeader]}
	c.call = call.Call{RequestID: id, TraceID: traceID(r.Header.Get("Traceparent")), Header: response, ReleaseBody: c.body.release}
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

// Header returns the headers of the response.
func (c *exchange) Header() http.Header { return c.call.Header }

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
