package client

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Metrics are those of workers, for a Prometheus registry: make them with NewMetrics, register them, and give them to one
// worker or several by WorkerConfig.Metrics.
type Metrics struct {
	running, prefetched   *prometheus.GaugeVec
	claimed, ended, lost  *prometheus.CounterVec
	handlerSeconds        *prometheus.HistogramVec
	claimSeconds          prometheus.Histogram
	claimsFailed, settled prometheus.Counter
}

// NewMetrics makes metrics of workers, whose names begin with carillon_worker_; docs/client.md lists them.
func NewMetrics() *Metrics {
	queue := []string{"queue"}
	gauge := func(name, help string) *prometheus.GaugeVec {
		return prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "carillon_worker_" + name, Help: help}, queue)
	}
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: "carillon_worker_" + name, Help: help}, append(queue, labels...))
	}
	return &Metrics{
		running:    gauge("running", "Handlers that run."),
		prefetched: gauge("prefetched", "Executions that are claimed and wait for a free place."),
		claimed:    counter("claimed_total", "Executions that claims have brought."),
		ended: counter("ended_total",
			"Attempts whose handler has ended: succeeded, failed, failed_final, snoozed, released, abandoned (the lease was lost).", "outcome"),
		lost: counter("leases_lost_total", "Executions whose lease was lost before their handler had ended."),
		handlerSeconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "carillon_worker_handler_seconds", Help: "From a handler's begin to its end.",
			Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300},
		}, queue),
		claimSeconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "carillon_worker_claim_seconds", Help: "How long claims took that have brought something, their wait for work included.",
			Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60},
		}),
		claimsFailed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "carillon_worker_claims_failed_total", Help: "Claims that had no answer after all their tries.",
		}),
		settled: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "carillon_worker_completions_total", Help: "Completions that the server has accepted.",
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

// What a worker tells its metrics; nil ones are told nothing.

func (m *Metrics) claimAnswered(executions int, took time.Duration, err error) {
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
