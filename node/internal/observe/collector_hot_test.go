package observe

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// hotCollector exports the hot spot metrics of fixed loads.
type hotCollector struct {
	tenants, keys []backend.HotSpot
	all           dispatch.Load
}

func (hotCollector) Describe(chan<- *prometheus.Desc) {}

func (c hotCollector) Collect(out chan<- prometheus.Metric) {
	collectHot(out, c.tenants, c.keys, c.all)
}

// However many tenants and keys there are, ten at most have metrics, and none where nobody stands out.
func TestFewHotSpotsHaveMetrics(t *testing.T) {
	collected := func(tenants, keys []backend.HotSpot, all dispatch.Load) (lines []string) {
		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(hotCollector{tenants, keys, all})
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, family := range families {
			for _, m := range family.GetMetric() {
				line := strings.TrimPrefix(family.GetName(), "carillon_")
				for _, l := range m.GetLabel() {
					line += " " + l.GetValue()
				}
				lines = append(lines, fmt.Sprint(line, " ", m.GetGauge().GetValue()))
			}
		}
		return lines
	}
	var even []backend.HotSpot
	for i := range 1000 {
		even = append(even, backend.HotSpot{Tenant: fmt.Sprint("t", i), Started: 1, Ready: 1})
	}
	if got := collected(even, nil, dispatch.Load{Started: 1000, Ready: 1000}); !slices.Equal(got, []string{
		"hottest_key_share 0", "hottest_tenant_share 0.001",
	}) {
		t.Errorf("where nobody stands out: %v", got)
	}
	hot := append(slices.Clone(even[:50]), backend.HotSpot{Tenant: "hot", Started: 50})
	keys := []backend.HotSpot{{Tenant: "hot", Queue: "q", FairnessKey: "k", Started: 25, Ready: 3}}
	got := collected(hot, keys, dispatch.Load{Started: 100, Ready: 50})
	for _, want := range []string{
		"hot_tenant_started hot 50", "hot_key_started k q hot 25", "hot_key_ready k q hot 3", "hottest_tenant_share 0.5", "hottest_key_share 0.25",
	} {
		if !slices.Contains(got, want) {
			t.Errorf("no %q in %v", want, got)
		}
	}
	if len(got) != 2*maxHotMetrics+4 {
		t.Errorf("%d metrics: %v", len(got), got)
	}
}
