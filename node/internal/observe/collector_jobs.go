package observe

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// maxJobMetrics limits how many monitored jobs have series on one node.
	maxJobMetrics = 1000
	// maxJobsRead limits how many monitored jobs a scrape reads, and so how many omitted ones it can count.
	maxJobsRead = 2 * maxJobMetrics
)

var (
	descLastSuccess = jobDesc("carillon_job_last_success_timestamp_seconds",
		"When a monitored job last succeeded, in Unix time. 0 if it has not succeeded since it got the label "+rows.MonitorLabel+".")
	descSuccessInterval = jobDesc("carillon_job_success_interval_seconds", "Longest acceptable time between successes of a monitored job.")
	descSuccessDeadline = jobDesc("carillon_job_success_deadline_timestamp_seconds",
		"When a monitored job must have succeeded next, in Unix time.")
	descJobPaused = jobDesc("carillon_job_paused", "1 if a monitored job is paused. Pauses of its queue or tenant, or by a rule, do not count.")
)

func jobDesc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, []string{"tenant", "queue", "job_id"}, nil)
}

// JobCollector is the Prometheus collector for the recurring jobs that have rows.MonitorLabel. It reads the shards led here at each
// scrape, so its values survive restarts and leader changes. It is safe for concurrent use.
type JobCollector struct{ Local *hosted.Shards }

// Describe sends nothing, which makes this an unchecked collector.
func (*JobCollector) Describe(chan<- *prometheus.Desc) {}

// Collect sends the current values.
func (c *JobCollector) Collect(out chan<- prometheus.Metric) {
	var jobs []query.MonitoredJob
	for _, s := range c.Local.Host.Status() {
		if s.Leader && s.Established {
			jobs = append(jobs, query.MonitoredJobs(store.NewReader(c.Local.Engine, s.Shard), maxJobsRead-len(jobs))...)
		}
	}
	collectJobs(out, jobs)
}

func collectJobs(out chan<- prometheus.Metric, jobs []query.MonitoredJob) {
	sent := 0
	for _, job := range jobs {
		interval, err := userinput.ParseDuration(job.Interval)
		if err != nil || interval < time.Second || sent == maxJobMetrics { // the API stores a bad value with a warning
			continue
		}
		sent++
		send := func(desc *prometheus.Desc, value float64) {
			out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, job.Tenant, job.Queue, job.JobID)
		}
		send(descLastSuccess, float64(job.LastSuccessMS)/1000)
		send(descSuccessInterval, interval.Seconds())
		send(descSuccessDeadline, float64(max(job.SinceMS, job.LastSuccessMS)+interval.Milliseconds())/1000)
		send(descJobPaused, boolean(job.Paused))
	}
	gauge(out, "carillon_monitored_jobs_omitted", "Monitored jobs in the shards led here that have no series, because their label is not valid or the node has more than 1,000. "+
		"A node examines at most 2,000.",
		float64(len(jobs)-sent))
}
