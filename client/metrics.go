package client

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics is a Prometheus collector for worker metrics. Create it with [NewMetrics],
// register it, and set it as [WorkerConfig.Metrics]. Several workers may share one.
type Metrics struct {
	running, prefetched   *prometheus.GaugeVec
	claimed, ended, lost  *prometheus.CounterVec
	handlerSeconds        *prometheus.HistogramVec
	claimSeconds          prometheus.Histogram
	claimsFailed, settled prometheus.Counter
}

// NewMetrics returns a new set of worker metrics. Their names begin with
// carillon_worker_ and are listed in docs/guides/go-client.md.
func NewMetrics() *Metrics {
	queue := []string{"queue"}
	gauge := func(name, help string) *prometheus.GaugeVec {
		return prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "carillon_worker_" + name, Help: help}, queue)
	}
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: "carillon_worker_" + name, Help: help}, append(queue, labels...))
	}
	return &Metrics{
		running:    gauge("running", "Number of handlers currently running."),
		prefetched: gauge("prefetched", "Number of claimed executions waiting for a free handler slot."),
		claimed:    counter("claimed_total", "Total number of executions claimed."),
		ended: counter("ended_total",
			"Total number of finished attempts, by outcome: succeeded, failed, failed_final, timed_out, snoozed, released, abandoned (the lease was lost).", "outcome"),
		lost: counter("leases_lost_total", "Total number of leases lost before the handler returned."),
		handlerSeconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "carillon_worker_handler_seconds", Help: "Handler run time in seconds.",
			Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300},
		}, queue),
		claimSeconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "carillon_worker_claim_seconds", Help: "Duration in seconds of claims that returned executions, including the wait for work.",
			Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60},
		}),
		claimsFailed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "carillon_worker_claims_failed_total", Help: "Total number of claims that failed after all retries.",
		}),
		settled: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "carillon_worker_completions_total", Help: "Total number of completions accepted by the server.",
		}),
	}
}

var _ prometheus.Collector = (*Metrics)(nil)

func (m *Metrics) all() []prometheus.Collector {
	return []prometheus.Collector{
		m.running, m.prefetched, m.claimed, m.ended, m.lost, m.handlerSeconds, m.claimSeconds, m.claimsFailed, m.settled,
	}
}

// Describe implements prometheus.Collector.
func (m *Metrics) Describe(out chan<- *prometheus.Desc) {
	for _, c := range m.all() {
		c.Describe(out)
	}
}

// Collect implements prometheus.Collector.
func (m *Metrics) Collect(out chan<- prometheus.Metric) {
	for _, c := range m.all() {
		c.Collect(out)
	}
}

// The worker records events through the methods below, which do nothing on a nil
// *Metrics.

func (m *Metrics) claimFinished(executions int, took time.Duration, err error) {
	switch {
	case m == nil:
	case err != nil:
		m.claimsFailed.Inc()
	case executions > 0:
		m.claimSeconds.Observe(took.Seconds())
	}
}

func (m *Metrics) claimedOne(e *Execution) {
	if m != nil {
		m.claimed.WithLabelValues(e.queue).Inc()
	}
}

func (m *Metrics) waits(e *Execution, n float64) {
	if m != nil {
		m.prefetched.WithLabelValues(e.queue).Add(n)
	}
}

func (m *Metrics) began(e *Execution) {
	if m != nil {
		m.running.WithLabelValues(e.queue).Inc()
	}
}

func (m *Metrics) endedOne(e *Execution, took time.Duration, outcome string) {
	if m != nil {
		m.running.WithLabelValues(e.queue).Dec()
		m.handlerSeconds.WithLabelValues(e.queue).Observe(took.Seconds())
		m.ended.WithLabelValues(e.queue, outcome).Inc()
	}
}

func (m *Metrics) leaseLost(e *Execution) {
	if m != nil {
		m.lost.WithLabelValues(e.queue).Inc()
	}
}

func (m *Metrics) accepted() {
	if m != nil {
		m.settled.Inc()
	}
}
