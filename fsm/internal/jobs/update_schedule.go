package jobs

import (
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// This file handles past occurrences that are still undecided when an update replaces
// the schedule: those delayed by a pause, by paced catch-up or by jitter, and those
// that the expander has not computed yet. If the new schedule has the same
// occurrences, they are left alone. Otherwise the old schedule is closed.

// noteRedefinition maintains the job's redefined_ms. It must run before the update changes
// the job.
func (u *update) noteRedefinition() {
	j, t := u.j, u.c.Template
	if !u.Tx.HasJobFeatures() || series.IsOneShot(j) {
		return
	}
	u.Scheduler.KeepRedefinedTime(j)
	if u.schedule != nil && !u.keepsPast() ||
		u.has("queue") && t.Queue != j.Template.Queue || u.has("retention") && t.RetentionMs != j.Template.RetentionMs {
		j.RedefinedMs = u.Tx.Meta.ClockMs
	}
}

// keepsPast reports whether the new schedule names the same past occurrences as the old
// one, as it does if only its end, its jitter or its number of runs changes.
func (u *update) keepsPast() bool {
	j := u.j
	oldStart, oldEnd := series.BoundsOf(j.Schedule)
	start, end := series.BoundsOf(u.schedule)
	now := u.Tx.Meta.ClockMs
	return series.SameInstants(j.Schedule, u.schedule) && start == oldStart && (oldEnd == 0 || oldEnd >= now) && (end == 0 || end >= now) &&
		series.RunsLeft(j) > 0 && !series.IsExhausted(j) && j.ZoneChange == nil && j.Horizon.GetZoneVersion() == u.horizon.GetZoneVersion()
}

// closeOldSchedule decides the past occurrences of a schedule that is being replaced.
// Up to bound.MaxOccurrences due ones fire immediately, with the job's old version and
// catch-up policy. Those delayed by a pause are skipped, and the rest are recorded as
// replaced. Occurrences beyond the horizon are recorded without a count.
func (u *update) closeOldSchedule() {
	j, tenant, jobID := u.j, u.c.Tenant, u.c.JobId
	u.noteRedefinition()
	if u.schedule == nil || series.IsOneShot(j) {
		return
	}
	if u.samePending = continues(j, u.schedule, u.Tx.Stamp); u.samePending {
		u.pacedMS = series.PacedTo(j)
		u.keepHorizon()
		return
	}
	paused := u.Settings.Stopped(tenant, j)
	if !paused && j.NextMs != 0 && j.NextMs <= u.Tx.Stamp {
		u.Scheduler.DecideDue(tenant, jobID, j, nil, false)
	}
	if !paused && j.HeldRule != storagev1.CatchUp_CATCH_UP_UNSPECIFIED {
		// The pause's occurrences are decided. The rest follow the job's own policy.
		j.HeldRule = storagev1.CatchUp_CATCH_UP_UNSPECIFIED
		u.Scheduler.DecideDue(tenant, jobID, j, nil, false)
	}
	if to := series.MissedTo(j, u.Tx.Stamp); !paused && j.NextMs != 0 && j.WatermarkMs < to {
		// More were missed than can start at once. Skip them, then start those that
		// are due but not missed.
		u.Verdicts.CloseUpTo(tenant, jobID, j, to, series.WhySkippedReplaced)
		u.Scheduler.DecideDue(tenant, jobID, j, nil, false)
	}
	u.Verdicts.PassHorizon(tenant, jobID, j)
	why := series.WhySkippedReplaced
	if paused {
		why = series.WhySkippedPaused
	}
	u.Verdicts.CloseUpTo(tenant, jobID, j, u.Tx.Stamp-series.Offset(j), why)
	u.Verdicts.PassSkipped(tenant, jobID, j, u.Tx.Stamp)
	u.Verdicts.CloseUpTo(tenant, jobID, j, u.Tx.Stamp, series.WhySkippedReplaced)
	u.Verdicts.CloseUnknown(tenant, jobID, j, u.Tx.Stamp, why)
}

// continues reports whether j has undecided past occurrences and s has the same ones.
func continues(j *storagev1.Job, s *storagev1.Schedule, nowMS int64) bool {
	first, ok := series.Next(j, j.WatermarkMs)
	if !ok {
		first = max(j.WatermarkMs, j.Horizon.GetToMs()) + 1
	}
	start, end := series.BoundsOf(s)
	_, oldEnd := series.BoundsOf(j.Schedule)
	return !series.IsExhausted(j) && (ok || series.ExceedsHorizon(j)) && first <= nowMS && start <= first && (end == 0 || end >= nowMS) &&
		(oldEnd == 0 || oldEnd >= nowMS) && series.SameInstants(j.Schedule, s)
}

// keepHorizon carries the known past occurrences over to the new horizon. If the old
// horizon ends before now, it is kept so that the rest is requested.
func (u *update) keepHorizon() {
	switch old := u.j.Horizon; {
	case u.horizon == nil:
	case old.ToMs < u.Tx.Stamp:
		u.horizon = old
		u.horizon.Ended = false
	default:
		series.KeepDue(old, u.horizon, u.Tx.Stamp)
	}
}

// moveRecurring restarts a recurring job on its new schedule.
func (u *update) moveRecurring(paused bool) {
	j, tenant, jobID := u.j, u.c.Tenant, u.c.JobId
	j.Horizon, j.ZoneChange = u.horizon, nil
	series.NoteZone(u.Tx.Meta, j.Horizon)
	if !u.samePending {
		u.passToNow()
	} else if paused || j.Parked {
		return
	}
	u.Scheduler.Disarm(tenant, jobID, j)
	// There may be no next occurrence, if closeOldSchedule used up the runs. A paused
	// job stays paused with its held executions, and becomes exhausted when it is
	// resumed.
	if !paused {
		j.State = storagev1.JobState_JOB_STATE_ACTIVE
		u.Scheduler.Rearm(tenant, jobID, j, u.pacedMS)
	}
}

// passToNow advances the watermark so that the new schedule has no past occurrences.
func (u *update) passToNow() {
	j := u.j
	j.WindowFromMs = 0
	if next, ok := series.First(j, u.Tx.Stamp); ok {
		// Do not go beyond now, because a later update may have an earlier first
		// occurrence.
		j.WatermarkMs = max(j.WatermarkMs, min(next-1, u.Tx.Stamp))
	} else if series.ExceedsHorizon(j) {
		j.WatermarkMs = max(j.WatermarkMs, u.Tx.Stamp)
	}
}
