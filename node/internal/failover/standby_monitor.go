package failover

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	monitorEvery = time.Second
	// behindAfter is the lag that raises the alarm. It is also how long a standby may be missing, as after `region set` or a start.
	behindAfter = 30 * time.Second
)

// StandbyMonitor turns a StandbyReporter's results into the alarm standby-behind and into metrics. It is a prometheus.Collector.
type StandbyMonitor struct {
	Reporter *StandbyReporter
	Alarms   *alarm.Board

	// missingSince has the shards without a standby. Only Run uses it.
	missingSince map[uint32]time.Time
}

// Run keeps the alarm up to date until ctx ends.
func (m *StandbyMonitor) Run(ctx context.Context) error {
	for loop.NextTick(ctx, monitorEvery) {
		problem := m.check(m.Reporter.Regions(), time.Now())
		m.Alarms.Set("standby-behind", problem != "", problem)
	}
	return nil
}

// check describes the standbys that are missing or behind, or returns "". regions may be nil.
func (m *StandbyMonitor) check(regions *carillonv1.Regions, now time.Time) string {
	var missing, behind, problems []string
	before := m.missingSince
	m.missingSince = map[uint32]time.Time{}
	for _, s := range regions.GetStandbys() {
		if s.Lag.AsDuration() >= behindAfter {
			behind = append(behind, fmt.Sprint(s.Shard))
		}
		if s.Lag != nil {
			continue
		}
		since, ok := before[s.Shard]
		if !ok {
			since = now
		}
		if m.missingSince[s.Shard] = since; now.Sub(since) >= behindAfter {
			missing = append(missing, fmt.Sprint(s.Shard))
		}
	}
	if len(missing) > 0 {
		problems = append(problems, fmt.Sprintf("region %s has no standby of shard %s", regions.Standby, alarm.Join(missing)))
	}
	if len(behind) > 0 {
		problems = append(problems, fmt.Sprintf("region %s is up to %v behind in shard %s",
			regions.Standby, regions.Lag.AsDuration().Round(time.Second), alarm.Join(behind)))
	}
	return strings.Join(problems, "; ")
}

// Describe sends nothing, which makes this an unchecked collector.
func (*StandbyMonitor) Describe(chan<- *prometheus.Desc) {}

// Collect sends the current values, or nothing if the cluster has no regions.
func (m *StandbyMonitor) Collect(out chan<- prometheus.Metric) {
	r := m.Reporter.Regions()
	if r == nil {
		return
	}
	gauge := func(name, help string, value float64) {
		out <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, nil), prometheus.GaugeValue, value)
	}
	one := map[bool]float64{true: 1}
	gauge("carillon_region_epoch", "The region epoch, which rises with every switchover and failover.", float64(r.Epoch))
	gauge("carillon_region_home", "1 if this node is in the home region.", one[m.Reporter.Region == r.Home])
	gauge("carillon_region_switchover_running", "1 while the home is moving to the other region.", one[r.Switchover != nil])
	gauge("carillon_standby_missing_shards", "Shards without a standby that has caught up, if there is a standby region.",
		float64(len(r.Standbys)-int(r.ShardsWithStandby)))
	if r.Lag != nil {
		gauge("carillon_standby_lag_seconds", "Largest lag of any shard's standby. It grows while that standby is unreachable.",
			r.Lag.AsDuration().Seconds())
	}
}
