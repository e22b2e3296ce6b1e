package observe

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/internal/api/taskname"
	"github.com/carillon-scheduler/carillon/shard/taskfigures"
)

const (
	// maxTaskSeries limits how many combinations of tenant, queue and task have their own series, and maxTenantTaskSeries how many of
	// them one tenant can have.
	maxTaskSeries       = 500
	maxTenantTaskSeries = 250
)

var (
	descTaskRuns = taskDesc("carillon_task_runs_total", "Attempts that ended, by task and outcome.", "outcome")
	descTaskDead = taskDesc("carillon_task_dead_total", "Failed attempts after which the execution was not retried, by task.")
	descTaskRun  = taskDesc("carillon_task_run_seconds", "Time from the start of an attempt to its end, by task. Lost attempts do not count.")
	descTaskWait = taskDesc("carillon_task_wait_seconds", "Time from when an attempt was due to its start, by task.")

	// taskBounds are at most 2.5 times apart up to a minute, so that a doubled run time shows in a percentile.
	taskBounds = [...]float64{.01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 25, 60, 300, 3600}

	otherTaskLabels = taskLabels{otherQueues, otherQueues, taskname.Other}
)

func taskDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, append([]string{"tenant", "queue", "task"}, labels...), nil)
}

type taskLabels struct{ tenant, queue, task string }

type taskSeries struct {
	taskfigures.Counts
	run, wait  durations
	lastActive time.Time
}

// TaskMetrics is the Prometheus collector for the runs that this node has added to the figures per task. Each run is counted by one node.
// It is safe for concurrent use.
type TaskMetrics struct {
	now func() time.Time

	mu        sync.Mutex
	series    map[taskLabels]*taskSeries
	perTenant map[string]int
	// others sums the tasks for which series had no room.
	others taskSeries
}

// NewTaskMetrics returns a collector without tasks.
func NewTaskMetrics() *TaskMetrics {
	return &TaskMetrics{now: time.Now, series: map[taskLabels]*taskSeries{}, perTenant: map[string]int{}}
}

// Record counts runs.
func (m *TaskMetrics) Record(cells []*taskfigures.Cell) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := m.now()
	removeIdle := sync.OnceFunc(func() { m.removeIdle(now) })
	for _, cell := range cells {
		labels := taskLabels{cell.Tenant, cell.Queue, cell.Name}
		if cell.Kind == taskname.KindCommand { // a command can contain a password
			labels.task = cell.JobID
		}
		if !m.admit(labels) {
			removeIdle()
		}
		s := &m.others
		if m.admit(labels) {
			s = m.series[labels]
		}
		s.Add(cell.Counts)
		cell.RunTime.Each(func(ms int64, count uint64) { s.run.observeMany(taskBounds[:], ms, count) })
		cell.WaitTime.Each(func(ms int64, count uint64) { s.wait.observeMany(taskBounds[:], ms, count) })
		s.lastActive = now
	}
}

// admit creates a series if it is missing and there is room, and reports whether it exists.
func (m *TaskMetrics) admit(labels taskLabels) bool {
	if m.series[labels] == nil && len(m.series) < maxTaskSeries && m.perTenant[labels.tenant] < maxTenantTaskSeries {
		m.series[labels] = &taskSeries{}
		m.perTenant[labels.tenant]++
	}
	return m.series[labels] != nil
}

func (m *TaskMetrics) removeIdle(now time.Time) {
	clear(m.perTenant)
	for labels, s := range m.series {
		if now.Sub(s.lastActive) >= idleSeriesAge {
			delete(m.series, labels)
		} else {
			m.perTenant[labels.tenant]++
		}
	}
}

// Describe sends nothing, which makes this an unchecked collector.
func (*TaskMetrics) Describe(chan<- *prometheus.Desc) {}

// Collect sends the current values. The series of the other tasks are always present, so that their first increase is seen.
func (m *TaskMetrics) Collect(out chan<- prometheus.Metric) {
	m.mu.Lock()
	all := map[taskLabels]taskSeries{otherTaskLabels: m.others}
	for labels, s := range m.series {
		all[labels] = *s
	}
	m.mu.Unlock()
	for l, s := range all {
		for outcome, n := range map[string]uint64{
			"succeeded": s.Succeeded, "failed": s.Failed, "timed_out": s.TimedOut, "lost": s.Lost, "cancelled": s.Cancelled, "snoozed": s.Snoozed,
		} {
			out <- prometheus.MustNewConstMetric(descTaskRuns, prometheus.CounterValue, float64(n), l.tenant, l.queue, l.task, outcome)
		}
		out <- prometheus.MustNewConstMetric(descTaskDead, prometheus.CounterValue, float64(s.Dead), l.tenant, l.queue, l.task)
		out <- s.run.metric(descTaskRun, taskBounds[:], l.tenant, l.queue, l.task)
		out <- s.wait.metric(descTaskWait, taskBounds[:], l.tenant, l.queue, l.task)
	}
}
