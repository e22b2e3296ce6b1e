package connectors

import (
	"log/slog"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/internal/base/panics"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var stateNames = map[carillonv1.ConnectorState]string{running: "running", waiting: "waiting", failing: "failing"}

var descState = prometheus.NewDesc("carillon_connector_state",
	"1 for the state of a connector on this node: running, waiting or failing.", []string{"connector", "state"}, nil)

// Describe sends nothing, which makes this an unchecked collector.
func (*Supervisor) Describe(chan<- *prometheus.Desc) {}

// Collect sends the connectors' states and their own metrics. It reads them concurrently, because an outbox queries its database.
func (s *Supervisor) Collect(out chan<- prometheus.Metric) {
	var all sync.WaitGroup
	for _, r := range s.runners {
		all.Go(func() { r.collect(out) })
	}
	all.Wait()
}

func (r *runner) collect(out chan<- prometheus.Metric) {
	values := map[carillonv1.ConnectorState]float64{r.status.Load().state: 1}
	for state, name := range stateNames {
		out <- prometheus.MustNewConstMetric(descState, prometheus.GaugeValue, values[state], r.ID(), name)
	}
	if o := r.observed.Load(); o != nil {
		for _, c := range o.metrics {
			prometheus.WrapCollectorWith(prometheus.Labels{"connector": r.ID()}, guardedCollector{c, r.env.Logger}).Collect(out)
		}
	}
}

// guardedCollector keeps a panic in a connector's collector from ending the process.
type guardedCollector struct {
	prometheus.Collector
	log *slog.Logger
}

func (c guardedCollector) Collect(out chan<- prometheus.Metric) {
	_ = panics.Catch(c.log, func() error { // it has been logged
		c.Collector.Collect(out)
		return nil
	})
}
