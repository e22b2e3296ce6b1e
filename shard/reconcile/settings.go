package reconcile

import (
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// settingsDelayMS is how long a change of settings is assumed to need to reach a shard.
const settingsDelayMS = 60_000

// shardSettings caches a snapshot's queue settings, and the settings and pauses of the tenant
// whose jobs are being checked.
type shardSettings struct {
	rows   rows.Reader
	nowMS  int64
	queues map[string]*storagev1.QueueSettings
	tenant *tenantSettings
	// forgottenMS is the latest deletion of a setting that has left no row.
	forgottenMS int64
}

type tenantSettings struct {
	name           string
	row            *storagev1.TenantSettings
	stops          *query.Stops
	rulesChangedMS int64
}

func newSettings(r rows.Reader, nowMS int64) *shardSettings {
	return &shardSettings{rows: r, nowMS: nowMS, queues: map[string]*storagev1.QueueSettings{}, forgottenMS: rows.ReadMeta(r).GetSettingsForgottenMs()}
}

func (s *shardSettings) ofQueue(name string) *storagev1.QueueSettings {
	q, ok := s.queues[name]
	if !ok {
		q = settings.ReadQueue(s.rows, name)
		s.queues[name] = q
	}
	return q
}

func (s *shardSettings) ofTenant(name string) *tenantSettings {
	if s.tenant == nil || s.tenant.name != name {
		s.tenant = &tenantSettings{
			name: name, row: settings.ReadTenant(s.rows, name), stops: query.NewStops(s.rows, name),
			rulesChangedMS: query.PauseRulesChangedMS(s.rows, name, s.nowMS),
		}
	}
	return s.tenant
}

// isPaused reports whether any pause stops a job's work in a queue.
func (s *shardSettings) isPaused(j query.JobRow, queue string) bool {
	return j.Job.State == storagev1.JobState_JOB_STATE_PAUSED ||
		len(s.ofTenant(j.Tenant).stops.Of(&storagev1.Job{Queue: queue, Labels: j.Job.Labels})) > 0
}

// unpausedSinceMS returns a time since which no pause has stopped a job's work in a queue.
// The end of a pause is not stored, so it is the last change to anything that can pause it.
func (s *shardSettings) unpausedSinceMS(j query.JobRow, queue string) int64 {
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
func (s *shardSettings) retainedFromMS(j query.JobRow, meta *storagev1.Meta, minRetentionMS int64) int64 {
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
		query.RetainedFromMS(meta, settings.RetentionMS(template, q, t)),
		min(changedMS+settingsDelayMS, query.RetainedFromMS(meta, minRetentionMS)),
	)
}
