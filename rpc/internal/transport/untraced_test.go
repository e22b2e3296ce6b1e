package transport

import (
	"net/http/httptest"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/base/spans"
)

func TestAnUntracedCallAllocatesNothingForItsSpan(t *testing.T) {
	s, r := &Server{cfg: Config{Tracer: spans.Tracer(nil)}}, httptest.NewRequest("GET", "/v1/jobs", nil)
	r.Header.Set("Traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")
	c, m := &exchange{}, &Method{procedure: "/carillon.v1.JobService/ListJobs"}
	allocations := testing.AllocsPerRun(100, func() {
		_, end := s.startSpan(c, r, m, nil)
		end()
	})
	if allocations != 0 {
		t.Errorf("%v allocations", allocations)
	}
}
