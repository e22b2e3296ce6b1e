package observe

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
)

// alarmNames are the alarms that have a series even while they are not raised, so that a graph or rule shows 0 instead of no data.
var alarmNames = []string{
	"access-stale", "connector-failing",
	"clock", "clock-offset", "control-plane", "corrupt-row", "denials", "disk", "disk-forecast", "disk-reserve", "event-consumer", "expander",
	"archive-pruning", "disk-stalled", "foreign-peer", "isolated", "link-cut", "node-silent", "not-found", "quarantine", "restore-incomplete",
	"slot-map", "store-lag", "tls-certificate", "two-voters", "verify",
	"verify-incomplete", "verify-overdue", "zone-majority", "oidc-issuer", "token-expiry", "split-failed", "split-blocked",
	"archive-behind", "standby-behind", "node-slow", "sequence-stalled",
}

var descAlarm = prometheus.NewDesc("carillon_alarm_raised", "1 while the named alarm is raised on this node.", []string{"alarm"}, nil)

// HealthCollector reads the metrics about alarms, quorum and clocks. It is safe for concurrent use.
type HealthCollector struct {
	Alarms  *alarm.Board
	Leaders *cluster.Leaders
	Peers   *cluster.Peers
	// Clustered is false for a single node.
	Clustered bool
}

// Describe sends nothing, which makes this an unchecked collector.
func (*HealthCollector) Describe(chan<- *prometheus.Desc) {}

// Collect sends the current values.
func (c *HealthCollector) Collect(out chan<- prometheus.Metric) {
	c.collectAlarms(out)
	leaderless, _ := c.Leaders.Missing()
	gauge(out, "carillon_shards_without_leader", "Shards for which this node knows of no leader.", float64(leaderless))
	if c.Clustered {
		var offset time.Duration
		for _, p := range c.Peers.Status() {
			if p.Clock.Known && p.SilentFor < silentAlarm {
				offset = max(offset, p.Clock.ClockOffset.Abs())
			}
		}
		gauge(out, "carillon_clock_offset_seconds", "Largest difference between this node's clock and that of a reachable node.", offset.Seconds())
	}
}

func (c *HealthCollector) collectAlarms(out chan<- prometheus.Metric) {
	raised := map[string]bool{}
	for _, name := range alarmNames {
		raised[name] = false
	}
	for _, a := range c.Alarms.List() {
		raised[a.Name] = true
	}
	for name, on := range raised {
		out <- prometheus.MustNewConstMetric(descAlarm, prometheus.GaugeValue, boolean(on), name)
	}
}
