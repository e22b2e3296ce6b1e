package maintenance

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// failureLogInterval is the least time between two warnings about one kind of work. Failures in between are logged at debug level.
const failureLogInterval = time.Minute

// The kinds of background work, as the log and the metric name them.
const (
	workSettings     = "settings"
	workTenants      = "tenant_deletion"
	workTasks        = "tasks"
	workPermits      = "permits"
	workHousekeeping = "housekeeping"
	workLevels       = "level"
	workFigures      = "task_figures"
)

var failuresMetric = prometheus.NewDesc("carillon_maintenance_failures_total", "Failed attempts at background work.", []string{"work"}, nil)

// Failures logs and counts the errors of background work, which has no caller to return them to. It is a prometheus.Collector, and is
// safe for concurrent use.
type Failures struct {
	logger *slog.Logger

	mu       sync.Mutex
	counts   map[string]uint64
	warnedAt map[string]time.Time
}

// NewFailures returns a Failures whose counts are zero.
func NewFailures(logger *slog.Logger) *Failures {
	return &Failures{
		logger: logger, warnedAt: map[string]time.Time{},
		counts: map[string]uint64{
			workSettings: 0, workTenants: 0, workTasks: 0, workPermits: 0, workHousekeeping: 0, workLevels: 0, workFigures: 0,
		},
	}
}

// report records a failure, unless ctx has ended, which then explains it.
func (f *Failures) report(ctx context.Context, work, message string, args ...any) {
	if ctx.Err() != nil {
		return
	}
	f.mu.Lock()
	f.counts[work]++
	level, count := slog.LevelDebug, f.counts[work]
	if time.Since(f.warnedAt[work]) >= failureLogInterval {
		level, f.warnedAt[work] = slog.LevelWarn, time.Now()
	}
	f.mu.Unlock()
	f.logger.Log(ctx, level, message, append(args, "work", work, "failures", count)...)
}

// Describe implements prometheus.Collector.
func (f *Failures) Describe(ch chan<- *prometheus.Desc) { ch <- failuresMetric }

// Collect implements prometheus.Collector.
func (f *Failures) Collect(ch chan<- prometheus.Metric) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for work, count := range f.counts {
		ch <- prometheus.MustNewConstMetric(failuresMetric, prometheus.CounterValue, float64(count), work)
	}
}
