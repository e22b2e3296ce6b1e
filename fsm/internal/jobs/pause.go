package jobs

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/search"
	"github.com/carillon-scheduler/carillon/fsm/internal/series"
	"github.com/carillon-scheduler/carillon/fsm/internal/timers"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// FireResume resumes a job whose pause has reached its end time.
func (up *Updater) FireResume(t *timers.Due) {
	up.tx.Work++
	tenant, jobID := t.ID.Tenant, t.ID.JobID
	key := keys.Job(tenant, jobID)
	j := rows.JobAt(up.tx, key)
	if j == nil || j.State != storagev1.JobState_JOB_STATE_PAUSED || j.Pause.GetUntilMs() != t.AtMS {
		panic(keys.Corrupt(t.Key))
	}
	j.Version++
	j.UpdatedMs = up.tx.Meta.ClockMs
	up.status.Open(tenant, jobID, j)
	u := &update{Updater: up, c: &storagev1.UpdateJob{Tenant: tenant, JobId: jobID}, j: j}
	u.resume()
	up.status.Close()
	up.tx.Put(key, j)
}

// pause takes the job's timer out of the index and marks the job, so that its live executions are held.
func (u *update) pause() {
	j, tenant, jobID := u.j, u.c.Tenant, u.c.JobId
	if u.waiting != nil {
		u.executions.DropWaiting(u.waitingKey)
		j.Template = u.waiting.Template
	}
	series.NoteZone(u.tx.Meta, j.Horizon) // the scan for outdated horizons skips exhausted jobs
	u.scheduler.Pause(tenant, jobID, j, u.waiting == nil || j.Triggered)
	u.waiting = nil
	u.setPause()
}

// setPause stores the pause's details and sets a timer if it has an end time.
func (u *update) setPause() {
	j := u.j
	u.status.DropPause(u.c.Tenant, u.c.JobId, j)
	if p := u.c.Pause; p.GetBy() != "" || p.GetUntilMs() != 0 || p.GetResume() != storagev1.CatchUp_CATCH_UP_UNSPECIFIED {
		j.Pause = p.CloneVT()
	}
	if until := j.Pause.GetUntilMs(); until != 0 {
		u.timers.Put(until, keys.JobTimer(until, keys.TimerResume, u.c.Tenant, u.c.JobId), []byte{}, keys.TimerResume, "")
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
	u.status.DropPause(tenant, jobID, j)
	s := u.status.Marker(tenant, jobID)
	s.Paused = false
	u.status.SetMarker(tenant, jobID, s)
	resumed := u.events.EmitJob(storagev1.EventType_EVENT_TYPE_JOB_RESUMED, tenant, jobID, j)
	defer u.noteJobState(resumed)
	switch {
	case !series.IsOneShot(j):
		u.scheduler.Continue(tenant, jobID, j, rule)
	case j.Template != nil:
		e := search.PausedOneShot(keys.JobRef{Tenant: tenant, JobID: jobID}, j)
		j.Template = nil
		u.executions.PutWaiting(e)
		u.waiting = e
	}
	u.task = u.releaser.ReleaseHeld(tenant, jobID, j, bound.InlineResume)
}

// release releases a job and its held executions if the update moved it out of a
// pause's scope.
func (u *update) release() {
	j := u.j
	u.scheduler.Unpark(u.c.Tenant, u.c.JobId, j, storagev1.CatchUp_CATCH_UP_UNSPECIFIED)
	if u.has("labels") && j.State != storagev1.JobState_JOB_STATE_PAUSED {
		u.task = u.releaser.ReleaseHeld(u.c.Tenant, u.c.JobId, j, bound.InlineResume)
	}
}
