// Package jobstore keeps the rows that accompany a job: its stop marker, payloads, idempotency
// records and monitor row. Its parts belong to one fsm.Machine and are not safe for concurrent use.
package jobstore

import (
	"cmp"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/journals"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/runs"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Status reports what the state of a job means for its executions: whether they may start, or
// must be held or cancelled. It caches the stop markers, so the usual answer needs no read.
type Status struct {
	Tx       *txn.Tx
	Timers   *txn.Timers
	Settings *settings.Cache
	Runs     *runs.Table
	Journals *journals.Table

	stops map[keys.JobRef]rows.Stop
	// current is the open job, if any.
	current openJob
}

// Load caches the stop markers.
func (st *Status) Load(r rows.Reader) {
	st.stops = map[keys.JobRef]rows.Stop{}
	rows.ScanKind(r, keys.KindStop, func(key, value []byte) bool {
		tenant, jobID, ok := keys.ParseJob(key, keys.KindStop)
		s, okValue := rows.DecodeStop(value)
		if !ok || !okValue {
			panic(keys.Corrupt(key))
		}
		st.stops[keys.JobRef{Tenant: tenant, JobID: jobID}] = s
		return true
	})
}

// Marker returns a job's stop marker, which is zero if it has none.
func (st *Status) Marker(tenant, jobID string) rows.Stop {
	return st.stops[keys.JobRef{Tenant: tenant, JobID: jobID}]
}

// SetMarker writes or removes a job's marker.
func (st *Status) SetMarker(tenant, jobID string, s rows.Stop) {
	if name := (keys.JobRef{Tenant: tenant, JobID: jobID}); s == (rows.Stop{}) {
		if _, ok := st.stops[name]; ok {
			st.Tx.Delete(keys.Stop(tenant, jobID))
			delete(st.stops, name)
		}
		return
	}
	key := keys.Stop(tenant, jobID)
	k := keys.Read(key, keys.KindStop)
	st.stops[keys.JobRef{Tenant: k.Name(), JobID: k.Name()}] = s
	st.Tx.Set(key, s.Encode())
}

// StopOf returns JOB_STATE_DELETED if e must be cancelled, JOB_STATE_PAUSED if it must
// be held, and otherwise unspecified.
func (st *Status) StopOf(e *storagev1.Execution) storagev1.JobState {
	if st.Settings.TenantGone(e.Tenant) {
		return storagev1.JobState_JOB_STATE_DELETED
	}
	if len(st.stops) == 0 {
		return storagev1.JobState_JOB_STATE_UNSPECIFIED
	}
	s := st.stops[keys.JobRef{Tenant: e.Tenant, JobID: e.JobId}]
	switch {
	case e.Incarnation <= s.DeletedTo:
		return storagev1.JobState_JOB_STATE_DELETED
	case s.Paused:
		return storagev1.JobState_JOB_STATE_PAUSED
	default:
		return storagev1.JobState_JOB_STATE_UNSPECIFIED
	}
}

// MarkPaused writes a stop marker for a paused job, so that its current and future
// executions are held. A job with no live executions at the start of its pause has no
// marker yet.
func (st *Status) MarkPaused(tenant, jobID string, j *storagev1.Job) {
	s := st.Marker(tenant, jobID)
	if j.State == storagev1.JobState_JOB_STATE_PAUSED && !s.Paused {
		s.Paused = true
		st.SetMarker(tenant, jobID, s)
	}
}

// DropPause removes a job's pause details and the timer for its end.
func (st *Status) DropPause(tenant, jobID string, j *storagev1.Job) {
	if until := j.Pause.GetUntilMs(); until != 0 {
		st.Timers.Drop(keys.JobTimer(until, keys.TimerResume, tenant, jobID))
	}
	j.Pause = nil
}

// OutlivedJob reports whether the job or tenant of a leased execution has been deleted. A
// delete finds leases through its hints, which lack those that were granted in the meantime.
func (st *Status) OutlivedJob(e *storagev1.Execution) bool {
	return st.Tx.Meta.Level >= bound.RecoveryLevel && st.StopOf(e) == storagev1.JobState_JOB_STATE_DELETED
}

// Open makes j the open job until Close. If one of its executions ends meanwhile, the
// change goes to j rather than to the stored row, which the caller writes afterwards.
func (st *Status) Open(tenant, jobID string, j *storagev1.Job) {
	st.current = openJob{tenant, jobID, j}
}

// Close forgets the open job.
func (st *Status) Close() { st.current = openJob{} }

// IsOpen reports whether j is the open job.
func (st *Status) IsOpen(j *storagev1.Job) bool { return j == st.current.j }

// Job returns the job or tombstone with an id, using the open job if it is the
// same, or nil if there is none.
func (st *Status) Job(tenant, jobID string) *storagev1.Job { return st.job(tenant, jobID, 0) }

// job is Job with a guess of the job's phase.
func (st *Status) job(tenant, jobID string, phaseMS int64) *storagev1.Job {
	if st.current.j != nil && st.current.jobID == jobID && st.current.tenant == tenant {
		return st.current.j
	}
	return rows.JobWithPhase(st.Tx, keys.Job(tenant, jobID), phaseMS)
}

// JobOf returns e's job, or nil if that incarnation was deleted.
func (st *Status) JobOf(e *storagev1.Execution) *storagev1.Job {
	j := st.job(e.Tenant, e.JobId, e.OffsetMs) // a cron job's phase is its offset
	if j == nil || j.Incarnation != e.Incarnation || j.State == storagev1.JobState_JOB_STATE_DELETED {
		return nil
	}
	return j
}

// PausedByRule reports whether a pause rule matches the current labels of e's job.
// It reads the job's row only if a rule applies to the tenant.
func (st *Status) PausedByRule(e *storagev1.Execution) bool {
	if !st.Settings.HasRules(e.Tenant) {
		return false
	}
	j := st.JobOf(e)
	return j != nil && st.Settings.PausedByRule(e.Tenant, j.Labels)
}

// MustHold reports whether an execution that could start has to wait for its job to be resumed, or for a rule to end.
func (st *Status) MustHold(e *storagev1.Execution) bool {
	switch st.StopOf(e) {
	case storagev1.JobState_JOB_STATE_DELETED:
		return false
	case storagev1.JobState_JOB_STATE_PAUSED:
		return true
	default:
		return st.PausedByRule(e)
	}
}

// Superseded reports whether a later occurrence of e's job replaces e.
func (st *Status) Superseded(e *storagev1.Execution) bool {
	if !e.Blocks || e.ExtraRun {
		return false
	}
	j := st.JobOf(e)
	return j != nil && j.Overlap == storagev1.Overlap_OVERLAP_CANCEL_RUNNING && len(j.QueuedMs) > 0
}

// Successor returns the job that supersedes the retries of e's debounced job, or "". Only a job whose id begins with a {tag}
// can have a key, so no other's row is read.
func (st *Status) Successor(e *storagev1.Execution) string {
	if e.FirstStartedMs == 0 || !e.OneShot || !strings.HasPrefix(e.JobId, "{") {
		return ""
	}
	j := st.JobOf(e)
	if j.GetSuccessor() != "" && rows.IsSupersedable(e) && st.mayRun(e.Tenant, j.Successor) {
		return j.Successor
	}
	return j.GetSupersededBy()
}

// mayRun reports whether a one-shot job exists and has not ended. A successor can be cancelled or expire while it is blocked.
func (st *Status) mayRun(tenant, jobID string) bool {
	j := rows.ReadJob(st.Tx, tenant, jobID)
	return j != nil && j.State != storagev1.JobState_JOB_STATE_DELETED && !search.LocateOneShot(st.Tx, tenant, jobID, j).Finished
}

// MustEnd reports whether e must end instead of being retried, because its job was
// deleted, its workflow run or its parent has stopped, or a later occurrence or job replaces it.
func (st *Status) MustEnd(e *storagev1.Execution) bool {
	return st.StopOf(e) == storagev1.JobState_JOB_STATE_DELETED || st.Superseded(e) || st.Successor(e) != "" || st.Runs.HasStopped(e) ||
		st.Journals.IsOrphan(e)
}

// EndReason returns the reason for cancelling e if its run has timed out or its parent has stopped, and otherwise "".
func (st *Status) EndReason(e *storagev1.Execution) string {
	return cmp.Or(st.Runs.StopReason(e), st.Journals.OrphanReason(e))
}

// openJob is the job that the current command is modifying. Changes caused by its
// executions go to this copy, and the command writes the row.
type openJob struct {
	tenant, jobID string
	j             *storagev1.Job
}
