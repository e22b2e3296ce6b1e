package rpc

import (
	"bytes"
	"encoding/binary"
	"io"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

const healthCheck = "/grpc.health.v1.Health/Check"

// callRaw sends body over HTTP/2 and returns all text of the response, including headers and trailers.
func callRaw(s *testServer, path, kind, encoding string, body io.Reader) string {
	r, w := httptest.NewRequest("POST", path, body), httptest.NewRecorder()
	r.ProtoMajor = 2
	r.Header.Set("Content-Type", kind)
	switch {
	case strings.Contains(kind, "grpc"):
		r.Header.Set("Grpc-Encoding", encoding)
	default:
		r.Header.Set("Content-Encoding", encoding)
	}
	s.ServeHTTP(w, r)
	res := w.Result()
	message, _ := url.PathUnescape(res.Header.Get("Grpc-Message") + res.Trailer.Get("Grpc-Message"))
	return message + w.Body.String()
}

func envelope(flags byte, message []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{flags}, uint32(len(message))), message...)
}

// The compressed message ends in a wrong checksum, which a server that inflated all of it would report.
func TestDecompressionStopsAtTheLimit(t *testing.T) {
	s := newTestServer(t, newFakeBackend(1))
	large := zip(t, make([]byte, 8<<20))
	large[len(large)-8]++
	for _, c := range [][2]string{
		{healthCheck, "application/proto"},
		{healthCheck, "application/json"},
		{healthCheck, "application/grpc"},
		{healthCheck, "application/grpc-web"},
		{"/grpc.health.v1.Health/Watch", "application/grpc"},
		{"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", "application/grpc"},
		{"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", "application/grpc"},
		{carillonv1connect.JobServiceCreateJobProcedure, "application/proto"},
		{carillonv1connect.JobServiceCreateJobProcedure, "application/grpc"},
		{carillonv1connect.JobServiceCreateJobProcedure, "application/grpc-web"},
	} {
		path, kind, body := c[0], c[1], large
		if strings.Contains(kind, "grpc") {
			body = envelope(1, large)
		}
		if got := callRaw(s, path, kind, "gzip", bytes.NewReader(body)); !strings.Contains(got, "message is larger than configured max") {
			t.Errorf("%s as %s: %.200q", path, kind, got)
		}
	}
}

func TestHealthChecksAreLimitedInSize(t *testing.T) {
	s := newTestServer(t, newFakeBackend(1))
	for size, tooLarge := range map[int]bool{limits.MaxOtherBytes: false, limits.MaxOtherBytes + 1: true} {
		body := []byte("{}" + strings.Repeat(" ", size-2))
		for encoding, body := range map[string][]byte{"identity": body, "gzip": zip(t, body)} {
			got := callRaw(s, healthCheck, "application/json", encoding, bytes.NewReader(body))
			if strings.Contains(got, `"code"`) != tooLarge || strings.Contains(got, "resource_exhausted") != tooLarge {
				t.Errorf("%d bytes as %s: %q", size, encoding, got)
			}
		}
	}
}

func TestOversizedBodiesAreNotReadToTheirEnd(t *testing.T) {
	s := newTestServer(t, newFakeBackend(1))
	const size = 16 << 20
	large := envelope(0, make([]byte, size))
	for _, path := range []string{healthCheck, carillonv1connect.JobServiceCreateJobProcedure} {
		for _, kind := range []string{"application/proto", "application/grpc"} {
			body := bytes.NewReader(large)
			got := callRaw(s, path, kind, "identity", io.MultiReader(body)) // MultiReader hides the length
			if body.Len() < size/2 || !strings.Contains(got, "larger than") {
				t.Errorf("%s as %s: %d bytes were read; %.200q", path, kind, size-body.Len(), got)
			}
		}
	}
}
