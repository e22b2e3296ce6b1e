package consumers

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
)

const (
	monitorInterval = 5 * time.Second
	expiredAlarm    = "event-consumer"
)

var (
	lagMetric = prometheus.NewDesc("carillon_event_consumer_lag_seconds",
		"Age of the oldest event after a named consumer's checkpoint, or 0 if there is none.", []string{"consumer"}, nil)
	expiredMetric = prometheus.NewDesc("carillon_event_consumer_expired",
		"1 if a named consumer's checkpoint can no longer be read from, so that it must be reset.", []string{"consumer"}, nil)
)

// Monitor measures the backlog of every consumer. It is a prometheus.Collector, and raises an alarm while a consumer has expired.
// Every node runs one, so the metrics do not depend on which nodes are up.
type Monitor struct {
	Store  Store
	Log    *eventlog.Reader
	NowMS  func() int64
	Alarms *alarm.Board
	Logger *slog.Logger

	mu      sync.Mutex
	samples []sample
}

// sample is the state of one consumer at the last measurement.
type sample struct {
	name    string
	lagMS   int64
	expired bool
}

// Run calls Measure periodically until ctx ends.
func (m *Monitor) Run(ctx context.Context) error {
	for loop.NextTick(ctx, monitorInterval) {
		if err := m.Measure(ctx); err != nil {
			m.Logger.Debug("could not measure the lag of event consumers; will retry", "error", err)
		}
	}
	return nil
}

// Measure updates the metrics and the alarm. If it fails, the metrics are withdrawn rather than left stale, and the alarm is unchanged.
func (m *Monitor) Measure(ctx context.Context) error {
	samples, err := m.read(ctx)
	m.mu.Lock()
	m.samples = samples
	m.mu.Unlock()
	if err != nil {
		return err
	}
	var expired []string
	for _, s := range samples {
		if s.expired {
			expired = append(expired, s.name)
		}
	}
	m.Alarms.Set(expiredAlarm, len(expired) > 0, "event consumers have missed events and must be reset or deleted: "+alarm.Join(expired))
	return nil
}

func (m *Monitor) read(ctx context.Context) ([]sample, error) {
	all, err := m.Store.Consumers(ctx)
	if err != nil {
		return nil, err
	}
	checkpoints := make([]string, len(all))
	for i, c := range all {
		checkpoints[i] = c.Cursor
	}
	cursors, err := m.Log.Resolve(ctx, checkpoints)
	if err != nil {
		return nil, err
	}
	backlogs, err := m.Log.Backlogs(ctx, cursors)
	if err != nil {
		return nil, err
	}
	samples := make([]sample, len(all))
	for i, b := range backlogs {
		samples[i] = sample{all[i].Name, b.LagMS(m.NowMS()), b.Expired}
	}
	return samples, nil
}

// Describe implements prometheus.Collector.
func (m *Monitor) Describe(ch chan<- *prometheus.Desc) {
	ch <- lagMetric
	ch <- expiredMetric
}

// Collect implements prometheus.Collector.
func (m *Monitor) Collect(ch chan<- prometheus.Metric) {
	m.mu.Lock()
	samples := m.samples
	m.mu.Unlock()
	for _, s := range samples {
		expired := 0.0
		if s.expired {
			expired = 1
		}
		ch <- prometheus.MustNewConstMetric(lagMetric, prometheus.GaugeValue, float64(s.lagMS)/1000, s.name)
		ch <- prometheus.MustNewConstMetric(expiredMetric, prometheus.GaugeValue, expired, s.name)
	}
}
