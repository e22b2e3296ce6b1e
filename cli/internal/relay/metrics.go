package relay

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

type metrics struct {
	requests                   *prometheus.CounterVec
	seconds                    prometheus.Histogram
	state, openings, throttled prometheus.Collector
}

func newMetrics(host string, b *breaker, t *throttle) *metrics {
	labels := prometheus.Labels{"host": host}
	return &metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "carillon_relay_requests_total", ConstLabels: labels,
			Help: "Total number of requests, by HTTP status code (none: no response; not_sent: no connection).",
		}, []string{"status"}),
		seconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "carillon_relay_request_seconds", ConstLabels: labels, Help: "Request duration in seconds, including reading the response.",
			Buckets: []float64{.005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60},
		}),
		state: prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "carillon_relay_breaker_state", ConstLabels: labels, Help: "Circuit breaker state: 0 is closed (normal), 1 is half-open (one probe), 2 is open (no requests).",
		}, func() float64 { return float64(b.states.State()) }),
		openings: prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "carillon_relay_breaker_opened_total", ConstLabels: labels, Help: "Total number of times the circuit breaker has opened.",
		}, b.opens),
		throttled: prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "carillon_relay_throttled_seconds", ConstLabels: labels, Help: "Seconds remaining in the pause that the host requested with Retry-After.",
		}, func() float64 { return t.remaining().Seconds() }),
	}
}

func (m *metrics) all() []prometheus.Collector {
	return []prometheus.Collector{m.requests, m.seconds, m.state, m.openings, m.throttled}
}

func (m *metrics) observe(a response, took time.Duration) {
	status := "none"
	switch {
	case a.status != 0:
		status = strconv.Itoa(a.status)
	case !a.sent:
		status = "not_sent"
	}
	m.requests.WithLabelValues(status).Inc()
	m.seconds.Observe(took.Seconds())
}
