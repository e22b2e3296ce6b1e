package node

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/node/internal/admin"
	"github.com/carillon-scheduler/carillon/node/internal/backlog"
	"github.com/carillon-scheduler/carillon/node/internal/observe"
)

// saturatedReport replaces the dispatcher's report, because a node with a virtual clock is never saturated.
type saturatedReport struct {
	backlog.Reporter
	timers map[uint32]backlog.Timers
	late   backlog.Late
}

func (r *saturatedReport) Timers() map[uint32]backlog.Timers { return r.timers }
func (r *saturatedReport) Late() backlog.Late                { return r.late }

func TestStatusAndMetricsOfANodeThatIsBehind(t *testing.T) {
	cfg := splitConfigs(t, 1)[0]
	cfg.VirtualClock = march
	n := startSplitNodes(t, cfg)[0]
	for range 5 {
		n.must("POST", "/v1/jobs", map[string]any{"schedule": map[string]any{"delay": "3600s"}})
	}
	n.expectMetrics("while it keeps up", map[string]float64{"behind_jobs": 0, "behind_seconds": 0, "executions_waiting": 5})

	report := &saturatedReport{
		timers: map[uint32]backlog.Timers{n.local.Map.Shards()[0]: {OneShots: 3, Recurring: 1}},
		late:   backlog.Late{Jobs: 54, OldestMS: march.UnixMilli() - 2000},
	}
	status := *n.status
	status.Due = &admin.DueJobs{Reporter: report, Clock: n.local.Clock}
	status.Due.Behind()
	n.advance(5 * time.Second)
	report.late.Jobs = 4
	got, err := status.Cluster(t.Context(), 0, 0)
	noError(t, err)
	if b, s := got.Nodes[0].Behind, got.Shards[0]; b.GetJobs() != 4 || b.GetGrowthPerSecond() != -10 || s.Waiting != 2 || s.Ready != 4 {
		t.Errorf("behind by %v, with %d waiting and %d ready", b, s.Waiting, s.Ready)
	}

	registry := prometheus.NewRegistry()
	registry.MustRegister(&observe.Collector{
		Local: n.local, Plane: n.plane, Expander: n.expander, Admission: n.admission, Status: &status, Verifier: n.verifier,
		Zones: n.node.zones, Alarms: n.alarms,
	})
	families, err := registry.Gather()
	noError(t, err)
	gauges := map[string]float64{}
	for _, f := range families {
		gauges[f.GetName()] = f.Metric[0].GetGauge().GetValue()
	}
	for name, want := range map[string]float64{"behind_jobs": 4, "behind_seconds": 7, "executions_waiting": 2, "executions_ready": 4} {
		if got := gauges["carillon_"+name]; got != want {
			t.Errorf("%s is %v, want %v", name, got, want)
		}
	}
}
