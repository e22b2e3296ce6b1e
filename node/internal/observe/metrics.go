// Package observe reports on a node without changing it: Prometheus metrics, readiness, and the periodic checks that raise alarms.
// Package node runs the Run methods. The other methods are safe for concurrent use.
package observe

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/replica"
)

// Metrics holds the histograms that are updated as events happen. Values that the node keeps anyway are read at each scrape by
// Collector instead. It is safe for concurrent use.
type Metrics struct {
	lateness  prometheus.Histogram
	iteration prometheus.Histogram
	fsync     prometheus.Histogram
	commands  prometheus.Histogram
	calls     *prometheus.HistogramVec
	logLines  *prometheus.CounterVec
	outcomes  *outcomes
}

// NewMetrics returns empty histograms.
func NewMetrics() *Metrics {
	histogram := func(name, help string, buckets []float64) prometheus.Histogram {
		return prometheus.NewHistogram(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets})
	}
	m := &Metrics{
		lateness: histogram("carillon_lateness_seconds", "Delay from an execution's scheduled time to the start of its first attempt.",
			[]float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300, 3600}),
		iteration: histogram("carillon_turn_seconds", "Duration of one iteration of the replica loop, excluding its disk sync.",
			prometheus.ExponentialBuckets(.00005, 2, 14)),
		fsync: histogram("carillon_fsync_seconds", "Time that an iteration of the replica loop waited for its writes to become durable.",
			prometheus.ExponentialBuckets(.0001, 2, 15)),
		commands: histogram("carillon_commands_per_entry", "Commands in a proposed log entry.",
			prometheus.ExponentialBuckets(1, 2, 10)),
		calls: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "carillon_rpc_seconds", Help: "Duration of API calls by procedure and code. Claim includes the time spent waiting for work.",
			Buckets: []float64{.0005, .001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 60},
		}, []string{"procedure", "code"}),
		logLines: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "carillon_log_lines_total", Help: "Lines of attempt logs that workers sent to this node, by whether they were accepted or why not.",
		}, []string{"outcome"}),
		outcomes: newOutcomes(),
	}
	m.CountLogLines("accepted", 0)
	return m
}

// Hooks returns the callbacks through which the replica loop reports its timings.
func (m *Metrics) Hooks() replica.Hooks {
	return replica.Hooks{
		Turn:  func(d time.Duration) { m.iteration.Observe(d.Seconds()) },
		Sync:  func(d time.Duration) { m.fsync.Observe(d.Seconds()) },
		Entry: func(commands, _ int) { m.commands.Observe(float64(commands)) },
	}
}

// Applied records the attempts that a log entry started and ended.
func (m *Metrics) Applied(effects *result.Effects) {
	for _, ms := range effects.LatenessMS {
		m.lateness.Observe(float64(ms) / 1000)
	}
	if len(effects.Activities) > 0 {
		m.outcomes.record(time.Now(), effects.Activities)
	}
}

// Called implements rpc.Metrics.
func (m *Metrics) Called(procedure, code string, took time.Duration) {
	m.calls.WithLabelValues(procedure, code).Observe(took.Seconds())
}

// CountLogLines is rpc.Options.CountLogLines.
func (m *Metrics) CountLogLines(outcome string, lines int) {
	m.logLines.WithLabelValues(outcome).Add(float64(lines))
}

// Registry returns everything that /metrics serves: the histograms, the Go runtime and the given collectors.
func (m *Metrics) Registry(others ...prometheus.Collector) *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(m.lateness, m.iteration, m.fsync, m.commands, m.calls, m.logLines, m.outcomes,
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	r.MustRegister(others...)
	return r
}
