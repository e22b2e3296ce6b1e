package integration

import (
	"bufio"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// metric is the value of a metric without labels.
func (s *server) metric(name string) float64 {
	s.t.Helper()
	_, body := s.get("/metrics")
	for lines := bufio.NewScanner(strings.NewReader(body)); lines.Scan(); {
		if text, ok := strings.CutPrefix(lines.Text(), name+" "); ok {
			value, err := strconv.ParseFloat(text, 64)
			if err != nil {
				s.t.Fatalf("%s: %v", name, err)
			}
			return value
		}
	}
	s.t.Fatalf("there is no metric %s", name)
	return 0
}

// With 2,000 jobs an hour away, the server reads no timer rows, neither at its start nor while it is idle, and it fires a due
// job from the timing wheel alone. "carillon bench idle" measures its CPU use.
func TestIdleServerReadsNoTimers(t *testing.T) {
	parallel(t)
	s := startServer(t, "")
	const n = 2000
	s.createMany(n, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{Id: fmt.Sprint("far-", i), Schedule: in(time.Hour + time.Duration(i)*time.Millisecond)}
	})
	s.kill()
	s.start()
	const timers = "carillon_timer_rows_read_total"
	read, scanned := s.metric(timers), s.metric("carillon_store_scanned_rows_total")
	time.Sleep(2 * time.Second) // what is measured
	if got := s.metric(timers); got != read || got > 100 {
		t.Errorf("%v timer rows were read at the start and %v while idle; all are an hour away", read, got-read)
	}
	if got := s.metric("carillon_store_scanned_rows_total"); got != scanned {
		t.Errorf("the state machines walked %v rows while idle", got-scanned)
	}

	s.create(&carillonv1.JobSpec{Id: "due", Schedule: in(500 * time.Millisecond)})
	lease := s.claimOne("w", "default")
	if lease.GetJobId() != "due" {
		t.Errorf("job %s was delivered; want due", lease.GetJobId())
	}
	s.complete(succeeded(lease, "w", ""), succeededState)
	if got := s.metric(timers); got != read {
		t.Errorf("firing one job read %v timer rows", got-read)
	}
	if b := s.backlog(); b.GetWaiting() != n {
		t.Errorf("%d jobs wait; want %d", b.GetWaiting(), n)
	}
}
