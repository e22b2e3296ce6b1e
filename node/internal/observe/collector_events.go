package observe

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/series"
)

var (
	descDead    = prometheus.NewDesc("carillon_dead_total", "Executions that became dead letters.", []string{"why"}, nil)
	descSkipped = prometheus.NewDesc("carillon_skipped_total", "Occurrences skipped without an execution.", []string{"why"}, nil)
)

// collectEvents sends the counters of job events. t is this node's share of the cluster's events.
func collectEvents(out chan<- prometheus.Metric, t fsm.Totals) {
	counter(out, "carillon_jobs_accepted_total", "Jobs accepted.", float64(t.Accepted))
	counter(out, "carillon_jobs_auto_paused_total", "Jobs paused after consecutive failures.", float64(t.AutoPaused))
	counter(out, "carillon_fired_total", "Occurrences and workflow steps that became executions.", float64(t.Fired))
	counter(out, "carillon_late_total", "Missed occurrences that became executions under the catch-up policy.", float64(t.Late))
	counter(out, "carillon_claimed_total", "Leases granted.", float64(t.Claimed))
	counter(out, "carillon_leases_lost_total", "Leases that expired without a report from their worker.", float64(t.Lost))
	counter(out, "carillon_succeeded_total", "Executions that succeeded.", float64(t.Succeeded))
	counter(out, "carillon_failed_total", "Attempts that failed.", float64(t.Failed))
	counter(out, "carillon_timed_out_total", "Attempts that reached their attempt timeout.", float64(t.TimedOut))
	counter(out, "carillon_retried_total", "Attempts that were retried.", float64(t.Retried))
	counter(out, "carillon_journal_entries_total", "Durable steps that handlers recorded.", float64(t.JournalEntries))
	counter(out, "carillon_step_failures_total", "Failed calls of durable steps with a retry policy.", float64(t.StepFailures))
	counter(out, "carillon_signals_total", "Signals accepted.", float64(t.Signals))
	counter(out, "carillon_stale_tokens_total", "Heartbeats, completions and durable steps rejected because their lease had ended.", float64(t.Stale))
	counter(out, "carillon_conflicts_total", "Requests rejected because their identity was already used with a different body.", float64(t.Conflicts))
	counter(out, "carillon_duplicates_suppressed_total", "Retried requests that received their first response again.", float64(t.Duplicates))
	out <- prometheus.MustNewConstMetric(descDead, prometheus.CounterValue, float64(t.DeadFailed), "failed")
	out <- prometheus.MustNewConstMetric(descDead, prometheus.CounterValue, float64(t.DeadPoisoned), "poisoned")
	out <- prometheus.MustNewConstMetric(descDead, prometheus.CounterValue, float64(t.DeadRestored), "restored")
	out <- prometheus.MustNewConstMetric(descSkipped, prometheus.CounterValue, float64(t.SkippedRestored), "skipped_restored")
	for i, why := range series.Whys {
		out <- prometheus.MustNewConstMetric(descSkipped, prometheus.CounterValue, float64(t.Skipped[i]), why)
	}
}
