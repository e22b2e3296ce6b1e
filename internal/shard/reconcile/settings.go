package reconcile

import (
	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// settingsDelayMS is how long a change of settings is assumed to need to reach a shard.
const settingsDelayMS = 60_000

// settings caches a snapshot's queue settings, and the settings and pauses of the tenant
// whose jobs are being checked.
type settings struct {
	rows   fsm.Reader
	nowMS  int64
	queues map[string]*storagev1.QueueSettings
	tenant *tenantSettings
	// forgottenMS is the latest deletion of a setting that has left no row.
	forgottenMS int64
}

type tenantSettings struct {
	name           string
	row            *storagev1.TenantSettings
	stops          *fsm.Stops
	rulesChangedMS int64
}

func newSettings(r fsm.Reader, nowMS int64) *settings {
	return &settings{rows: r, nowMS: nowMS, queues: map[string]*storagev1.QueueSettings{}, forgottenMS: fsm.ReadMeta(r).GetSettingsForgottenMs()}
}

func (s *settings) ofQueue(name string) *storagev1.QueueSettings {
	q, ok := s.queues[name]
	if !ok {
		q = fsm.ReadQueue(s.rows, name)
		s.queues[name] = q
	}
	return q
}

func (s *settings) ofTenant(name string) *tenantSettings {
	if s.tenant == nil || s.tenant.name != name {
		s.tenant = &tenantSettings{
			name: name, row: fsm.ReadTenant(s.rows, name), stops: fsm.NewStops(s.rows, name),
			rulesChangedMS: fsm.PauseRulesChangedMS(s.rows, name, s.nowMS),
		}
	}
	return s.tenant
}

// isPaused reports whether any pause stops a job's work in a queue.
func (s *settings) isPaused(j fsm.JobRow, queue string) bool {
	return j.Job.State == storagev1.JobState_JOB_STATE_PAUSED ||
		len(s.ofTenant(j.Tenant).stops.Of(&storagev1.Job{Queue: queue, Labels: j.Job.Labels})) > 0
}

// unpausedSinceMS returns a time since which no pause has stopped a job's work in a queue.
// The end of a pause is not stored, so it is the last change to anything that can pause it.
func (s *settings) unpausedSinceMS(j fsm.JobRow, queue string) int64 {
	q, t := s.ofQueue(queue), s.ofTenant(j.Tenant)
	sinceMS := max(j.Job.CreatedMs, j.Job.UpdatedMs, q.GetUpdatedMs(), t.row.GetUpdatedMs(), t.rulesChangedMS, s.forgottenMS)
	for _, p := range [...]*storagev1.Pause{q.GetPause(), t.row.GetPause()} {
		if p.GetUntilMs() <= s.nowMS {
			sinceMS = max(sinceMS, p.GetUntilMs())
		}
	}
	return sinceMS
}

// retainedFromMS returns the earliest time for which a recurring job's history cannot have
// expired. Before the last change to the settings that supply its retention, that may have
// been as short as minRetentionMS.
func (s *settings) retainedFromMS(j fsm.JobRow, meta *storagev1.Meta, minRetentionMS int64) int64 {
	template, q, t := j.Job.Template, s.ofQueue(j.Queue()), s.ofTenant(j.Tenant).row
	var changedMS int64
	if template.GetRetentionMs() == 0 {
		if changedMS = q.GetUpdatedMs(); q == nil {
			changedMS = s.forgottenMS
		}
		if q.GetRetentionMs() == 0 {
			changedMS = max(changedMS, t.GetUpdatedMs())
		}
	}
	return max(
		fsm.RetainedFromMS(meta, fsm.RetentionMS(template, q, t)),
		min(changedMS+settingsDelayMS, fsm.RetainedFromMS(meta, minRetentionMS)),
	)
}
