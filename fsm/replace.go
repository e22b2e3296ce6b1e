package fsm

import (
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// This file handles past occurrences that are still undecided when an update replaces
// the schedule: those delayed by a pause, by paced catch-up or by jitter, and those
// that the expander has not computed yet. If the new schedule has the same
// occurrences, they are left alone. Otherwise the old schedule is closed.

// closeOldSchedule decides the past occurrences of a schedule that is being replaced.
// Up to maxOccurrences due ones fire immediately, with the job's old version and
// catch-up policy. Those delayed by a pause are skipped, and the rest are recorded as
// replaced. Occurrences beyond the horizon are recorded without a count.
func (u *update) closeOldSchedule() {
	j, tenant, jobID := u.j, u.c.Tenant, u.c.JobId
	u.noteRedefinition()
	if u.schedule == nil || isOneShot(j) {
		return
	}
	if u.samePending = continues(j, u.schedule, u.stamp); u.samePending {
		u.pacedMS = pacedTo(j)
		u.keepHorizon()
		return
	}
	paused := u.m.stopped(tenant, j)
	if !paused && j.NextMs != 0 && j.NextMs <= u.stamp {
		u.occur(tenant, jobID, j, nil, false)
	}
	if !paused && j.HeldRule != storagev1.CatchUp_CATCH_UP_UNSPECIFIED {
		// The pause's occurrences are decided. The rest follow the job's own policy.
		j.HeldRule = storagev1.CatchUp_CATCH_UP_UNSPECIFIED
		u.occur(tenant, jobID, j, nil, false)
	}
	if to := missedTo(j, u.stamp); !paused && j.NextMs != 0 && j.WatermarkMs < to {
		// More were missed than can start at once. Skip them, then start those that
		// are due but not missed.
		u.closeUpTo(tenant, jobID, j, to, whySkippedReplaced)
		u.occur(tenant, jobID, j, nil, false)
	}
	u.passHorizon(tenant, jobID, j)
	why := whySkippedReplaced
	if paused {
		why = whySkippedPaused
	}
	u.closeUpTo(tenant, jobID, j, u.stamp-offsetOf(j), why)
	u.passSkipped(tenant, jobID, j, u.stamp)
	u.closeUpTo(tenant, jobID, j, u.stamp, whySkippedReplaced)
	u.closeUnknown(tenant, jobID, j, u.stamp, why)
}

// continues reports whether j has undecided past occurrences and s has the same ones.
func continues(j *storagev1.Job, s *storagev1.Schedule, nowMS int64) bool {
	first, ok := nextOf(j, j.WatermarkMs)
	if !ok {
		first = max(j.WatermarkMs, j.Horizon.GetToMs()) + 1
	}
	start, end := boundsOf(s)
	_, oldEnd := boundsOf(j.Schedule)
	return !isExhausted(j) && (ok || unknown(j)) && first <= nowMS && start <= first && (end == 0 || end >= nowMS) &&
		(oldEnd == 0 || oldEnd >= nowMS) && sameInstants(j.Schedule, s)
}

func isExhausted(j *storagev1.Job) bool { return j.State == storagev1.JobState_JOB_STATE_EXHAUSTED }

// boundsOf returns a recurring schedule's start and end, or 0 where it has none.
func boundsOf(s *storagev1.Schedule) (startMS, endMS int64) {
	if s.Every != nil {
		return s.Every.StartMs, s.Every.EndMs
	}
	return s.Cron.StartMs, s.Cron.EndMs
}

// keepHorizon carries the known past occurrences over to the new horizon. If the old
// horizon ends before now, it is kept so that the rest is requested.
func (u *update) keepHorizon() {
	switch old := u.j.Horizon; {
	case u.horizon == nil:
	case old.ToMs < u.stamp:
		u.horizon = old
		u.horizon.Ended = false
	default:
		keepDue(old, u.horizon, u.stamp)
	}
}

// moveRecurring restarts a recurring job on its new schedule.
func (u *update) moveRecurring(paused bool) {
	j, tenant, jobID := u.j, u.c.Tenant, u.c.JobId
	j.Horizon, j.ZoneChange = u.horizon, nil
	u.noteZone(j.Horizon)
	if !u.samePending {
		u.passToNow()
	} else if paused || j.Parked {
		return
	}
	u.disarm(tenant, jobID, j)
	// There may be no next occurrence, if closeOldSchedule used up the runs. A paused
	// job stays paused with its held executions, and becomes exhausted when it is
	// resumed.
	if !paused {
		j.State = storagev1.JobState_JOB_STATE_ACTIVE
		u.rearm(tenant, jobID, j, u.pacedMS)
	}
}

// passToNow advances the watermark so that the new schedule has no past occurrences.
func (u *update) passToNow() {
	j := u.j
	j.WindowFromMs = 0
	if next, ok := firstOf(j, u.stamp); ok {
		// Do not go beyond now, because a later update may have an earlier first
		// occurrence.
		j.WatermarkMs = max(j.WatermarkMs, min(next-1, u.stamp))
	} else if unknown(j) {
		j.WatermarkMs = max(j.WatermarkMs, u.stamp)
	}
}
