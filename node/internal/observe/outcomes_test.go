package observe

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
)

// gatherValues returns the counters and gauges of a metric by their label values, which are ordered by the labels' names.
func gatherValues(t *testing.T, collect func(chan<- prometheus.Metric), name string) map[string]float64 {
	t.Helper()
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(prometheus.CollectorFunc(collect))
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	values := map[string]float64{}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			if family.GetName() != name {
				break
			}
			var labels []string
			for _, l := range m.GetLabel() {
				labels = append(labels, l.GetValue())
			}
			values[strings.Join(labels, " ")] = m.GetCounter().GetValue() + m.GetGauge().GetValue()
		}
	}
	return values
}

func TestQueuesBeyondTheLimitShareASeriesUntilAnotherIsIdle(t *testing.T) {
	o, now := newOutcomes(), time.Unix(1_800_000_000, 0)
	start := func(after time.Duration, queue string) {
		o.record(now.Add(after), []result.Activity{{Tenant: "acme", Queue: queue, Kind: result.FirstAttemptStarted}})
	}
	expect := func(when string, series int, want map[string]float64) {
		t.Helper()
		got := gatherValues(t, o.Collect, "carillon_queue_started_total")
		if len(got) != series {
			t.Errorf("%s: %d series, want %d", when, len(got), series)
		}
		for labels, value := range want {
			if got[labels] != value {
				t.Errorf("%s: %s is %v, want %v", when, labels, got[labels], value)
			}
		}
	}
	for i := range 500 {
		start(0, fmt.Sprint("q", i))
	}
	expect("at the limit", 501, map[string]float64{"q499 acme": 1, "~other ~other": 0})
	for i := range 20_000 {
		start(30*time.Minute, fmt.Sprint("extra", i))
	}
	start(30*time.Minute, "q0")
	expect("beyond the limit", 501, map[string]float64{"q0 acme": 2, "~other ~other": 20_000})
	start(time.Hour, "new")
	expect("an hour later", 3, map[string]float64{"q0 acme": 2, "new acme": 1, "~other ~other": 20_000})
}

func TestMonitoredJobsBeyondTheLimitAreCounted(t *testing.T) {
	for _, n := range []int{1000, 1001} {
		var jobs []query.MonitoredJob
		for i := range n {
			jobs = append(jobs, query.MonitoredJob{Tenant: "acme", Queue: "q", JobID: fmt.Sprint(i), Interval: "1d"})
		}
		collect := func(out chan<- prometheus.Metric) { collectJobs(out, jobs) }
		series := len(gatherValues(t, collect, "carillon_job_last_success_timestamp_seconds"))
		if omitted := gatherValues(t, collect, "carillon_monitored_jobs_omitted")[""]; series != 1000 || int(omitted) != n-1000 {
			t.Errorf("%d jobs: %d series, %v omitted", n, series, omitted)
		}
	}
}
