package fsm

import (
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// An occurrence without an outcome is a fault only if the job's current schedule applied
// at the time and nothing has removed the outcome since. This file records the two things
// that the rows would otherwise not show: when a job was last redefined, and which of its
// dead letters are gone.

// RedefinedMS returns a time after which a recurring job has had its current occurrences,
// queue and retention. It is the time of creation if they never changed.
func RedefinedMS(j *storagev1.Job) int64 {
	switch {
	case j.RedefinedMs != 0:
		return j.RedefinedMs
	case j.State == storagev1.JobState_JOB_STATE_DELETED && j.Version == 2:
		return j.CreatedMs // the deletion was its only change
	}
	return max(j.CreatedMs, j.UpdatedMs)
}

// noteRedefinition maintains the job's redefined_ms. It must run before the update changes
// the job.
func (u *update) noteRedefinition() {
	j, t := u.j, u.c.Template
	if !u.hasJobFeatures() || isOneShot(j) {
		return
	}
	u.keepRedefinedTime(j)
	if u.schedule != nil && !u.keepsPast() ||
		u.has("queue") && t.Queue != j.Template.Queue || u.has("retention") && t.RetentionMs != j.Template.RetentionMs {
		j.RedefinedMs = u.meta.ClockMs
	}
}

// keepRedefinedTime must run before a recurring job's updated_ms changes, which would
// otherwise be taken for the time of a redefinition.
func (a *apply) keepRedefinedTime(j *storagev1.Job) {
	if a.hasJobFeatures() {
		j.RedefinedMs = RedefinedMS(j)
	}
}

// keepsPast reports whether the new schedule names the same past occurrences as the old
// one, as it does if only its end, its jitter or its number of runs changes.
func (u *update) keepsPast() bool {
	j := u.j
	oldStart, oldEnd := boundsOf(j.Schedule)
	start, end := boundsOf(u.schedule)
	now := u.meta.ClockMs
	return sameInstants(j.Schedule, u.schedule) && start == oldStart && (oldEnd == 0 || oldEnd >= now) && (end == 0 || end >= now) &&
		runsLeft(j) > 0 && !isExhausted(j) && j.ZoneChange == nil && j.Horizon.GetZoneVersion() == u.horizon.GetZoneVersion()
}

// notePurge records in e's job that e may be gone before the job's retention ends. A
// one-shot job needs no record, because it is removed with its execution, unless it has
// been triggered.
func (a *apply) notePurge(e *storagev1.Execution) {
	if !a.hasJobFeatures() || e.Kind != storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE {
		return
	}
	if j := a.jobOf(e); j != nil && (!e.OneShot || j.Triggered) && j.PurgedToMs < e.NominalMs {
		j.PurgedToMs = e.NominalMs
		a.s.Set(JobKey(e.Tenant, e.JobId), mustEncode(j.MarshalVT()))
	}
}

// PurgedToMS returns the latest scheduled time of a job whose dead letter may have been
// purged, or 0. If j is nil, the result covers only the purges that jobs do not record.
func PurgedToMS(meta *storagev1.Meta, j *storagev1.Job) int64 {
	if meta.Level < JobFeaturesLevel && meta.DeadTotal > meta.Dead {
		return meta.ClockMs
	}
	return max(meta.PurgedToMs, j.GetPurgedToMs())
}
