package integration

import (
	"fmt"
	"net/http"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// counterWatch scrapes nodes as a monitoring system does, and fails the test if any counter of a running process falls.
type counterWatch struct {
	t *testing.T
	// last has the latest value of every series, by process id.
	last map[int]map[string]float64
}

func (w *counterWatch) scrape(nodes []*server) {
	w.t.Helper()
	for _, s := range nodes {
		status, body := s.get("/metrics")
		if status != http.StatusOK {
			continue
		}
		pid := s.Cmd.Process.Pid
		if w.last[pid] == nil {
			w.last[pid] = map[string]float64{}
		}
		for line := range strings.Lines(body) {
			series, text, _ := strings.Cut(strings.TrimSpace(line), " ")
			if name, _, _ := strings.Cut(series, "{"); !strings.HasSuffix(name, "_total") {
				continue
			}
			value, err := strconv.ParseFloat(text, 64)
			if err != nil || value < w.last[pid][series] {
				w.t.Errorf("%s of %s went from %v to %s", series, s.addr, w.last[pid][series], text)
			}
			w.last[pid][series] = value
		}
	}
}

// wantSum checks the sum of a series over all processes that were ever scraped.
func (w *counterWatch) wantSum(when, series string, want float64) {
	w.t.Helper()
	sum := 0.0
	for _, values := range w.last {
		sum += values[series]
	}
	if sum != want {
		w.t.Errorf("%s: the sum of %s is %v, want %v", when, series, sum, want)
	}
}

func TestCountersNeverFallAndSumToTheTruth(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "4")
	first, watch := f.nodes[0], &counterWatch{t: t, last: map[int]map[string]float64{}}
	accepted := 0.0
	acceptMore := func(when string, settled func(*carillonv1.GetClusterResponse) bool) {
		t.Helper()
		first.awaitStatus(when, func(c *carillonv1.GetClusterResponse) bool {
			watch.scrape(f.nodes)
			return whole(c) && settled(c)
		})
		first.createMany(200, func(i int) *carillonv1.JobSpec {
			return &carillonv1.JobSpec{Id: fmt.Sprint("job-", accepted, "-", i), Schedule: at(soon(time.Hour))}
		})
		accepted += 200
		watch.scrape(f.nodes)
		watch.wantSum(when, "carillon_jobs_accepted_total", accepted)
	}
	acceptMore("three nodes", whole)

	fourth := &server{t: t, dir: filepath.Join(t.TempDir(), "n4"), addr: freeAddr(t), http: newHTTPClient()}
	fourth.args = []string{"--name", "n4", "--join", first.addr, "--cluster-secret-file", f.secret}
	t.Cleanup(fourth.kill)
	fourth.launch()
	f.nodes = append(f.nodes, fourth)
	f.awaitReady()
	acceptMore("replicas have moved to a fourth node", func(c *carillonv1.GetClusterResponse) bool {
		return len(c.GetNodes()) == 4 && c.GetNodes()[3].GetReplicas() == 3
	})

	f.nodes[1].kill()
	f.nodes[1].launch()
	f.awaitReady()
	acceptMore("a node was killed and has replayed its log", whole)
}
