package rpc

import (
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/carillon-scheduler/carillon/internal/httpserver"
)

// envelopeBytes is the prefix of a gRPC or gRPC-web message.
const envelopeBytes = 5

var errNoRoom = &Overloaded{Reason: "the node has no memory left for more requests", RetryAfter: time.Second}

// intake is a request's body. It limits the body's size and charges what arrives to the node's budget. Like any body it is
// not safe for concurrent use.
type intake struct {
	body   io.Reader
	budget *budget
	charge charge
	// maxBytes and report are those of the method that is called.
	maxBytes   int64
	report     bool
	compressed bool
	announced  int64
	arrived    int64
}

// open makes in the body of r. Until expect is called its limit is that of health checks and reflection.
func (in *intake) open(b *budget, t *httpserver.Transfer, r *http.Request) {
	*in = intake{
		body: t, budget: b, charge: charge{caller: t}, maxBytes: maxOtherBytes,
		compressed: isCompressed(r.Header), announced: r.ContentLength,
	}
	r.Body = in
}

// expect says which method's message the body is, before it is read.
func (in *intake) expect(m *method) { in.maxBytes, in.report = int64(m.maxBytes), m.report }

// isCompressed checks the headers in which Connect and gRPC name a request's compression.
func isCompressed(h http.Header) bool {
	for _, name := range []string{"Content-Encoding", "Grpc-Encoding", "Connect-Content-Encoding"} {
		if encoding := h.Get(name); encoding != "" && encoding != "identity" {
			return true
		}
	}
	return false
}

// Read reads the body. It fails just past the size limit, because Connect reads an oversized body to its end.
func (in *intake) Read(p []byte) (int, error) {
	if in.arrived > in.maxBytes+envelopeBytes {
		return 0, &http.MaxBytesError{Limit: in.maxBytes}
	}
	n, err := in.body.Read(p)
	switch {
	case errors.Is(err, httpserver.ErrTooSlow):
		return 0, asAnswer(&Unavailable{Reason: err.Error(), RetryAfter: time.Second})
	case errors.Is(err, httpserver.ErrInterrupted):
		return 0, asAnswer(errNoRoom)
	case n == 0:
		return 0, err
	}
	in.arrived += int64(n)
	size := in.arrived
	if in.compressed {
		size += min(in.arrived*maxGzipRatio, in.maxBytes)
	}
	if !in.budget.resize(&in.charge, size, in.tier(size)) {
		return 0, asAnswer(errNoRoom)
	}
	return n, err
}

// Close does nothing: the request's Transfer deals with the rest of the body.
func (in *intake) Close() error { return nil }

func (in *intake) tier(size int64) tier {
	switch {
	case !in.report:
		return ordinary
	case max(size, in.announced) > smallReportBytes:
		return largeReport
	}
	return smallReport
}

// decoded replaces the estimate for a compressed message with its real size, if that is smaller.
func (in *intake) decoded(message any) {
	if m, ok := message.(interface{ SizeVT() int }); ok && in.compressed {
		size := min(int64(m.SizeVT()), in.arrived*maxGzipRatio, in.maxBytes)
		in.budget.resize(&in.charge, in.arrived+size, ordinary)
	}
}

// release returns the request's memory to the budget.
func (in *intake) release() {
	if in.arrived > 0 {
		in.budget.resize(&in.charge, 0, ordinary)
	}
}

// asAnswer maps an error to the API's form, which Connect passes on to the caller unchanged.
func asAnswer(err error) error {
	answer, _ := callError(err)
	return answer
}
