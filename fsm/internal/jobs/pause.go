package jobs

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// FireResume resumes a job whose pause has reached its end time.
func (up *Updater) FireResume(t *txn.DueTimer) {
	up.Tx.Work++
	tenant, jobID := t.ID.Tenant, t.ID.JobID
	key := keys.Job(tenant, jobID)
	j := rows.JobAt(up.Tx, key)
	if j == nil || j.State != storagev1.JobState_JOB_STATE_PAUSED || j.Pause.GetUntilMs() != t.AtMS {
		panic(keys.Corrupt(t.Key))
	}
	j.Version++
	j.UpdatedMs = up.Tx.Meta.ClockMs
	up.Status.Open(tenant, jobID, j)
	u := &update{Updater: up, c: &storagev1.UpdateJob{Tenant: tenant, JobId: jobID}, j: j}
	u.resume()
	up.Status.Close()
	up.Tx.PutJob(key, j)
}

// pause takes the job's timer out of the index and marks the job, so that its live executions are held.
func (u *update) pause() {
	j, tenant, jobID := u.j, u.c.Tenant, u.c.JobId
	if u.waiting != nil {
		u.Executions.DropWaiting(u.waitingKey)
		j.Template = u.waiting.Template
	}
	series.NoteZone(u.Tx.Meta, j.Horizon) // the scan for outdated horizons skips exhausted jobs
	u.Scheduler.Pause(tenant, jobID, j, u.waiting == nil || j.Triggered)
	u.waiting = nil
	u.setPause()
}

// setPause stores the pause's details and sets a timer if it has an end time.
func (u *update) setPause() {
	j := u.j
	u.Status.DropPause(u.c.Tenant, u.c.JobId, j)
	if p := u.c.Pause; p.GetBy() != "" || p.GetUntilMs() != 0 || p.GetResume() != storagev1.CatchUp_CATCH_UP_UNSPECIFIED {
		j.Pause = p.CloneVT()
	}
	if until := j.Pause.GetUntilMs(); until != 0 {
		u.Timers.Put(until, keys.JobTimer(until, keys.TimerResume, u.c.Tenant, u.c.JobId), []byte{}, keys.TimerResume, "")
	}
}

// resume ends the job's own pause. Unless another pause still stops the job, held
// executions become ready and missed occurrences are caught up. The policy for that
// comes from the resume request, else from the pause, else from the job.
func (u *update) resume() {
	j, tenant, jobID := u.j, u.c.Tenant, u.c.JobId
	rule := cmp.Or(u.c.Pause.GetResume(), j.Pause.GetResume())
	j.State = storagev1.JobState_JOB_STATE_ACTIVE
	j.PauseReason, j.Failures = "", 0
	u.Status.DropPause(tenant, jobID, j)
	s := u.Status.Marker(tenant, jobID)
	s.Paused = false
	u.Status.SetMarker(tenant, jobID, s)
	resumed := u.Events.EmitJob(storagev1.EventType_EVENT_TYPE_JOB_RESUMED, tenant, jobID, j)
	defer u.noteJobState(resumed)
	switch {
	case !series.IsOneShot(j):
		u.Scheduler.Continue(tenant, jobID, j, rule)
	case j.Template != nil:
		e := search.PausedOneShot(keys.JobRef{Tenant: tenant, JobID: jobID}, j)
		j.Template = nil
		e.Late = u.Tx.IsMissedDespiteDeferral(e.NominalMs)
		u.Executions.PutWaiting(e)
		u.waiting = e
	}
	u.task = u.Releaser.ReleaseHeld(tenant, jobID, j, bound.InlineResume)
}

// release releases a job and its held executions if the update moved it out of a
// pause's scope, or lets them overlap.
func (u *update) release() {
	j := u.j
	u.Scheduler.Unpark(u.c.Tenant, u.c.JobId, j, storagev1.CatchUp_CATCH_UP_UNSPECIFIED)
	if (u.has("labels") || u.freesExtraRuns) && j.State != storagev1.JobState_JOB_STATE_PAUSED {
		u.task = u.Releaser.ReleaseHeld(u.c.Tenant, u.c.JobId, j, bound.InlineResume)
	}
}
