package observe

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// maxOutcomeSeries limits how many combinations of tenant and queue have their own series.
	maxOutcomeSeries = 500
	// idleSeriesAge is how long a combination must have been idle to lose its series when another one needs room.
	idleSeriesAge = time.Hour
	// idleCheckPeriod is the minimum time between two searches for idle combinations.
	idleCheckPeriod = time.Minute
)

var (
	latenessBounds = [...]float64{.01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300, 3600}
	runBounds      = [...]float64{.01, .05, .1, .5, 1, 5, 10, 30, 60, 300, 900, 3600}
	// outcomeLabels is indexed by the result of outcomeIndex.
	outcomeLabels = [...]string{"succeeded", "failed", "timed_out", "lost", "other"}

	descQueueStarted  = outcomeDesc("carillon_queue_started_total", "Attempts started.")
	descQueueAttempts = outcomeDesc("carillon_queue_attempts_total", "Attempts ended, by outcome.", "outcome")
	descQueueDead     = outcomeDesc("carillon_queue_dead_total", "Executions that became dead letters.")
	descQueueLateness = outcomeDesc("carillon_queue_lateness_seconds", "Delay from an execution's scheduled time to the start of its first attempt.")
	descQueueRun      = outcomeDesc("carillon_queue_run_seconds", "Time from the start of an attempt to its end.")
)

func outcomeDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help+" Combinations of tenant and queue beyond 500 are summed as ~other.",
		append([]string{"tenant", "queue"}, labels...), nil)
}

func outcomeIndex(o storagev1.Outcome) int {
	switch o {
	case storagev1.Outcome_OUTCOME_SUCCEEDED:
		return 0
	case storagev1.Outcome_OUTCOME_FAILED, storagev1.Outcome_OUTCOME_FAILED_FINAL:
		return 1
	case storagev1.Outcome_OUTCOME_TIMED_OUT:
		return 2
	case storagev1.Outcome_OUTCOME_LOST:
		return 3
	default:
		return 4
	}
}

// durations is a histogram with at most as many bounds as latenessBounds. Its buckets are not cumulative.
type durations struct {
	buckets [len(latenessBounds) + 1]uint64
	sumMS   int64
}

func (d *durations) observe(bounds []float64, ms int64) { d.observeMany(bounds, ms, 1) }

func (d *durations) observeMany(bounds []float64, ms int64, count uint64) {
	ms = max(ms, 0)
	bucket, _ := slices.BinarySearch(bounds, float64(ms)/1000)
	d.buckets[bucket] += count
	d.sumMS += ms * int64(count)
}

func (d *durations) metric(desc *prometheus.Desc, bounds []float64, labels ...string) prometheus.Metric {
	cumulative, count := make(map[float64]uint64, len(bounds)), uint64(0)
	for i, bound := range bounds {
		count += d.buckets[i]
		cumulative[bound] = count
	}
	return prometheus.MustNewConstHistogram(desc, count+d.buckets[len(bounds)], float64(d.sumMS)/1000, cumulative, labels...)
}

type tenantQueue struct{ tenant, queue string }

// outcomeSeries holds the values of one tenant in one queue.
type outcomeSeries struct {
	of            tenantQueue
	lastActive    time.Time
	started, dead uint64
	ended         [len(outcomeLabels)]uint64
	lateness, run durations
}

// outcomes is the Prometheus collector for attempts by tenant and queue. It keeps plain counters under one lock, which is taken
// once per log entry, and is safe for concurrent use.
type outcomes struct {
	mu     sync.Mutex
	series map[tenantQueue]*outcomeSeries
	// others sums the combinations for which series had no room.
	others        outcomeSeries
	lastIdleCheck time.Time
}

func newOutcomes() *outcomes {
	return &outcomes{series: map[tenantQueue]*outcomeSeries{}, others: outcomeSeries{of: tenantQueue{otherQueues, otherQueues}}}
}

// record counts the activities of a log entry.
func (o *outcomes) record(now time.Time, activities []result.Activity) {
	o.mu.Lock()
	defer o.mu.Unlock()
	var s *outcomeSeries
	var previous tenantQueue
	for _, a := range activities {
		if of := (tenantQueue{a.Tenant, a.Queue}); s == nil || of != previous {
			s, previous = o.seriesOf(of, now), of
			s.lastActive = now
		}
		switch a.Kind {
		case result.FirstAttemptStarted:
			s.started++
			s.lateness.observe(latenessBounds[:], a.MS)
		case result.OtherAttemptStarted:
			s.started++
		case result.AttemptEnded:
			s.ended[outcomeIndex(a.Outcome)]++
			s.run.observe(runBounds[:], a.MS)
		case result.DeadLettered:
			s.dead++
		}
	}
}

// seriesOf returns the series that counts for a combination. The caller must hold the lock.
func (o *outcomes) seriesOf(of tenantQueue, now time.Time) *outcomeSeries {
	if s := o.series[of]; s != nil {
		return s
	}
	if len(o.series) == maxOutcomeSeries && now.Sub(o.lastIdleCheck) >= idleCheckPeriod {
		o.lastIdleCheck = now
		maps.DeleteFunc(o.series, func(_ tenantQueue, s *outcomeSeries) bool { return now.Sub(s.lastActive) >= idleSeriesAge })
	}
	if len(o.series) == maxOutcomeSeries {
		return &o.others
	}
	s := &outcomeSeries{of: tenantQueue{strings.Clone(of.tenant), strings.Clone(of.queue)}}
	o.series[s.of] = s
	return s
}

// Describe sends nothing, which makes this an unchecked collector.
func (*outcomes) Describe(chan<- *prometheus.Desc) {}

// Collect sends the current values. The series of the other combinations are always present, so that their first increase is seen.
func (o *outcomes) Collect(out chan<- prometheus.Metric) {
	o.mu.Lock()
	all := append(make([]outcomeSeries, 0, len(o.series)+1), o.others)
	for _, s := range o.series {
		all = append(all, *s)
	}
	o.mu.Unlock()
	for _, s := range all {
		out <- prometheus.MustNewConstMetric(descQueueStarted, prometheus.CounterValue, float64(s.started), s.of.tenant, s.of.queue)
		out <- prometheus.MustNewConstMetric(descQueueDead, prometheus.CounterValue, float64(s.dead), s.of.tenant, s.of.queue)
		for i, n := range s.ended {
			out <- prometheus.MustNewConstMetric(descQueueAttempts, prometheus.CounterValue, float64(n), s.of.tenant, s.of.queue, outcomeLabels[i])
		}
		out <- s.lateness.metric(descQueueLateness, latenessBounds[:], s.of.tenant, s.of.queue)
		out <- s.run.metric(descQueueRun, runBounds[:], s.of.tenant, s.of.queue)
	}
}
