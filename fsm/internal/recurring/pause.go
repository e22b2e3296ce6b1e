package recurring

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// park parks a recurring job. The caller has removed its timer, if it had one.
func (s *Scheduler) park(tenant, jobID string, j *storagev1.Job) {
	j.Parked, j.NextMs, j.TimerMs, j.WindowFromMs, j.HeldRule = true, 0, 0, 0, storagev1.CatchUp_CATCH_UP_UNSPECIFIED
	s.Tx.Set(keys.Parked(tenant, jobID), []byte{})
	s.Tx.Meta.Parked++
	s.Events.EmitJob(storagev1.EventType_EVENT_TYPE_JOB_PARKED, tenant, jobID, j)
}

func (s *Scheduler) dropParked(tenant, jobID string, j *storagev1.Job) {
	j.Parked = false
	s.Tx.Delete(keys.Parked(tenant, jobID))
	s.Tx.Meta.Parked--
	s.Events.EmitJob(storagev1.EventType_EVENT_TYPE_JOB_RELEASED, tenant, jobID, j)
}

// Unpark releases a parked job if nothing stops it any more. Missed occurrences follow
// rule, or the job's own policy if that is unspecified.
func (s *Scheduler) Unpark(tenant, jobID string, j *storagev1.Job, rule storagev1.CatchUp) bool {
	if !j.Parked || s.Settings.Stopped(tenant, j) {
		return false
	}
	s.dropParked(tenant, jobID, j)
	s.Continue(tenant, jobID, j, rule)
	return true
}

// Continue restarts a recurring job after a pause, or parks it if another pause
// still stops it. Every occurrence during the pause counts as missed, however recent,
// and follows rule, or the job's own policy if that is unspecified.
func (s *Scheduler) Continue(tenant, jobID string, j *storagev1.Job, rule storagev1.CatchUp) {
	if s.Settings.PausedIndirectly(tenant, j) && !series.Ended(j) {
		s.park(tenant, jobID, j)
		s.StartQueued(tenant, jobID, j)
		return
	}
	j.HeldToMs, j.HeldRule = s.Tx.Stamp-series.Offset(j), rule
	next, ok := series.Next(j, j.WatermarkMs)
	if last, any := series.LastUpTo(j, j.HeldToMs); ok && any && next <= last {
		s.Verdicts.skipMissed(tenant, jobID, j, next, last)
	}
	s.StartQueued(tenant, jobID, j)
	s.Rearm(tenant, jobID, j, 0)
}

// Pause pauses a job and removes its timer. If mark is true, it also writes a stop
// marker, so that live executions are held when they are next touched.
func (s *Scheduler) Pause(tenant, jobID string, j *storagev1.Job, mark bool) {
	j.State = storagev1.JobState_JOB_STATE_PAUSED
	j.WindowFromMs = 0
	s.Disarm(tenant, jobID, j)
	j.HeldRule = storagev1.CatchUp_CATCH_UP_UNSPECIFIED
	if mark {
		s.Status.MarkPaused(tenant, jobID, j)
	}
	s.Events.EmitJob(storagev1.EventType_EVENT_TYPE_JOB_PAUSED, tenant, jobID, j)
}

// countFailure counts a dead letter of j's schedule, and pauses j when there were too many in a row.
func (s *Scheduler) countFailure(tenant, jobID string, j *storagev1.Job) {
	j.Failures++
	if j.PauseAfterFailures == 0 || j.Failures < j.PauseAfterFailures || series.IsPausedOrDeleted(j) || series.Ended(j) && len(j.QueuedMs) == 0 {
		return
	}
	s.KeepRedefinedTime(j)
	j.Version++
	j.UpdatedMs = s.Tx.Meta.ClockMs
	j.PauseReason = fmt.Sprintf("paused after %d failures in a row", j.Failures)
	j.Failures = 0
	s.Tx.Meta.AutoPausedTotal++
	s.Pause(tenant, jobID, j, true)
}

// KeepRedefinedTime must run before a recurring job's updated_ms changes, which would
// otherwise be taken for the time of a redefinition.
func (s *Scheduler) KeepRedefinedTime(j *storagev1.Job) {
	if s.Tx.HasJobFeatures() {
		j.RedefinedMs = series.RedefinedMS(j)
	}
}
