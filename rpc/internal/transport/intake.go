package transport

import (
	"errors"
	"io"
	"net/http"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/base/httpserver"
	"github.com/carillon-scheduler/carillon/proto/codec"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// envelopeBytes is the prefix of a gRPC or gRPC-web message.
	envelopeBytes = 5
	// maxGzipRatio is the most by which DEFLATE can expand its input.
	maxGzipRatio = 1032
)

var errNoMemory = &shard.Overloaded{Reason: "the node has no memory left for more requests", RetryAfter: time.Second}

// intake is a request's body. It limits the body's size and charges what arrives to the node's budget. Like any body it is
// not safe for concurrent use.
type intake struct {
	body   io.Reader
	budget *call.Budget
	charge call.Charge
	// maxBytes and report are those of the method that is called.
	maxBytes   int64
	report     bool
	compressed bool
	announced  int64
	arrived    int64
}

// open installs in as the body of r. Until expect is called, the size limit for health checks and reflection applies.
func (in *intake) open(b *call.Budget, t *httpserver.Transfer, r *http.Request) {
	*in = intake{
		body: t, budget: b, charge: call.Charge{Caller: t}, maxBytes: limits.MaxOtherBytes,
		compressed: isCompressed(r.Header), announced: r.ContentLength,
	}
	r.Body = in
}

// expect applies the limits of method m. It must be called before the body is read.
func (in *intake) expect(m *Method) { in.maxBytes, in.report = int64(m.maxBytes), m.report }

// isCompressed checks the headers in which Connect and gRPC name a request's compression.
func isCompressed(h http.Header) bool {
	for _, name := range []string{"Content-Encoding", "Grpc-Encoding", "Connect-Content-Encoding"} {
		if encoding := h.Get(name); encoding != "" && encoding != "identity" {
			return true
		}
	}
	return false
}

// Read reads the body. It fails just past the size limit, because Connect limits only each message of a stream.
func (in *intake) Read(p []byte) (int, error) {
	if in.arrived > in.maxBytes+envelopeBytes {
		return 0, &http.MaxBytesError{Limit: in.maxBytes}
	}
	n, err := in.body.Read(p)
	switch {
	case errors.Is(err, httpserver.ErrTooSlow):
		return 0, asAPIError(&shard.Unavailable{Reason: err.Error(), RetryAfter: time.Second})
	case errors.Is(err, httpserver.ErrInterrupted):
		return 0, asAPIError(errNoMemory)
	case n == 0:
		return 0, err
	}
	if err := in.add(n); err != nil {
		return 0, err
	}
	return n, err
}

// add charges n more bytes of the message to the budget.
func (in *intake) add(n int) error {
	in.arrived += int64(n)
	size := in.arrived
	if in.compressed {
		size += min(in.arrived*maxGzipRatio, in.maxBytes)
	}
	if !in.budget.Resize(&in.charge, size, in.tier(size)) {
		return asAPIError(errNoMemory)
	}
	return nil
}

// Close does nothing: the request's Transfer deals with the rest of the body.
func (in *intake) Close() error { return nil }

func (in *intake) tier(size int64) call.Tier {
	switch {
	case !in.report:
		return call.TierOrdinary
	case max(size, in.announced) > limits.SmallReportBytes:
		return call.TierLargeReport
	}
	return call.TierSmallReport
}

// decoded replaces the estimate for a compressed message with its real size, if that is smaller.
func (in *intake) decoded(message any) {
	if m, ok := message.(proto.Message); ok && in.compressed {
		size := min(int64(codec.Size(m)), in.arrived*maxGzipRatio, in.maxBytes)
		in.budget.Resize(&in.charge, in.arrived+size, call.TierOrdinary)
	}
}

// release returns the request's memory to the budget.
func (in *intake) release() {
	if in.arrived > 0 {
		in.budget.Resize(&in.charge, 0, call.TierOrdinary)
	}
}

// asAPIError maps an error to the API's form, which Connect passes on to the caller unchanged.
func asAPIError(err error) error {
	apiErr, _ := apierror.From(err)
	return apiErr
}
