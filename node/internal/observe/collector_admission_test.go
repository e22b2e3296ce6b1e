package observe

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/node/internal/admission"
)

func TestFiringLagIsReportedInSeconds(t *testing.T) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(prometheus.CollectorFunc(func(out chan<- prometheus.Metric) {
		collectAdmission(out, admission.Stats{FiringLag: 5 * time.Second}, nil)
	}))
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == "carillon_firing_lag_seconds" {
			if got := f.GetMetric()[0].GetGauge().GetValue(); got != 5 {
				t.Errorf("the lag is %v s, want 5 s", got)
			}
			return
		}
	}
	t.Fatal("the lag is not among the metrics")
}
