package jobs

import (
	"time"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// parseLabels is labels for a job. A bad value of rows.MonitorLabel is refused, because it would turn the job's alert off.
func parseLabels(v *validate.Violations, labels map[string]string) []*storagev1.KeyValue {
	if value, ok := labels[rows.MonitorLabel]; ok {
		if d, err := userinput.ParseDuration(value); err != nil || d < time.Second {
			v.AddIfNew("job.labels", "has %s=%.64q; give the longest acceptable time between successes, at least 1s, such as 26h",
				rows.MonitorLabel, value)
		}
	}
	return v.Labels("job.labels", labels)
}

// warnOfMonitoredOneShot warns that the label has no effect on a job that runs once.
func warnOfMonitoredOneShot(v *validate.Violations, c *storagev1.CreateJob) {
	if isMonitored(c.Labels) && c.Schedule.GetEvery() == nil && c.Schedule.GetCron() == nil {
		v.Warn("label_ignored", "the label %s has no effect on a one-shot job, because only recurring jobs are monitored", rows.MonitorLabel)
	}
}

func isMonitored(labels []*storagev1.KeyValue) bool {
	_, ok := rows.MonitorValue(labels)
	return ok
}
