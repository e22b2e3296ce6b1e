package recurring

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobstore"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Versions of time zone data, such as 2025c, are compared as strings: a greater one is
// newer.

// Horizons stores the occurrences of cron jobs that the leader has computed.
type Horizons struct {
	Tx        *txn.Tx
	Settings  *settings.Cache
	Status    *jobstore.Status
	Verdicts  *Verdicts
	Scheduler *Scheduler
}

// Expand stores a horizon that the leader's expander computed.
func (hs *Horizons) Expand(c *storagev1.ExpandJob) result.Item {
	if hs.Tx.Work >= bound.MaxBatch {
		return result.Item{Refusal: result.Refuse(result.Aborted, "the log entry has reached its limit of %d rows", bound.MaxBatch)}
	}
	return result.Item{Refusal: hs.expandJob(c)}
}

func (hs *Horizons) expandJob(c *storagev1.ExpandJob) *result.Refusal {
	if r := spec.ValidJobName(c.Tenant, c.JobId); r != nil {
		return r
	}
	if r := series.ValidHorizon(c.Horizon, max(c.FromMs, c.PassedToMs)); r != nil {
		return r
	}
	key := keys.Job(c.Tenant, c.JobId)
	j := rows.JobWithPhase(hs.Tx, key, c.PhaseMs)
	if j == nil || j.State == storagev1.JobState_JOB_STATE_DELETED || j.Incarnation != c.Incarnation || j.Schedule.GetCron() == nil {
		return result.Refuse(result.NotFound, "no cron job %q of incarnation %d", c.JobId, c.Incarnation)
	}
	if j.Version != c.Version {
		return spec.VersionRefusal(j)
	}
	replaces := c.FromMs == j.WatermarkMs
	switch h := j.Horizon; {
	case j.State == storagev1.JobState_JOB_STATE_EXHAUSTED:
		return result.Refuse(result.FailedPrecondition, "the job is exhausted: its schedule has no more occurrences")
	case replaces && len(h.GetNextMs()) > 0 && c.Horizon.ZoneVersion < h.ZoneVersion && c.PassedToMs < h.ToMs:
		return result.Refuse(result.FailedPrecondition, "the job's horizon was computed with newer zone data: %s", h.ZoneVersion)
	case !replaces && (c.FromMs != h.GetToMs() || h.GetEnded()):
		return result.Refuse(result.Aborted, "the job's watermark is %d and its horizon ends at %d", j.WatermarkMs, h.GetToMs())
	case !replaces && (len(h.NextMs)+len(c.Horizon.NextMs) > series.MaxHorizon || len(h.Skipped)+len(c.Horizon.Skipped) > series.MaxHorizon):
		return result.Invalid("horizon", "more than %d instants or ranges", series.MaxHorizon)
	}
	if r := hs.mayPass(c, j, replaces); r != nil {
		return r
	}
	zoneChange := j.ZoneChange
	hs.Status.Open(c.Tenant, c.JobId, j)
	if replaces {
		hs.replaceHorizon(c, j)
	} else {
		series.AppendHorizon(j.Horizon, c.Horizon.CloneVT())
	}
	series.NoteZone(hs.Tx.Meta, j.Horizon)
	if awaits := j.NextMs == 0 && j.TimerMs != 0; awaits || replaces && j.NextMs != 0 {
		notBefore := series.PacedTo(j)
		hs.Scheduler.Disarm(c.Tenant, c.JobId, j)
		hs.Scheduler.Rearm(c.Tenant, c.JobId, j, notBefore)
	}
	hs.Status.Close()
	if j.ZoneChange != zoneChange {
		hs.Tx.PutJob(key, j)
	} else {
		hs.Tx.PutProgress(key, j)
	}
	return nil
}

// mayPass refuses to skip occurrences that were not missed, or that the job's catch-up
// policy would run.
func (hs *Horizons) mayPass(c *storagev1.ExpandJob, j *storagev1.Job, replaces bool) *result.Refusal {
	if c.PassedCount == 0 {
		return nil
	}
	missedTo := series.MissedTo(j, hs.Tx.MissedClockMS())
	rule := series.MissedRule(j)
	next := c.Horizon.NextMs
	switch {
	case !replaces || j.State != storagev1.JobState_JOB_STATE_ACTIVE || j.Parked || hs.Settings.PausedIndirectly(c.Tenant, j):
		return result.Refuse(result.Aborted, "only instants right after the watermark of an active job can be passed over")
	case c.PassedFromMs <= c.FromMs || c.PassedToMs < c.PassedFromMs:
		return result.Invalid("passed", "out of order")
	case c.PassedToMs > missedTo:
		return result.Invalid("passed", "up to %d, which is after %d: not missed yet", c.PassedToMs, missedTo)
	case rule == storagev1.CatchUp_CATCH_UP_NONE, c.PassedToMs < series.WindowStart(j, hs.Tx.Stamp):
		return nil
	case rule == storagev1.CatchUp_CATCH_UP_LATEST && len(next) > 0 && next[0] <= missedTo:
		return nil
	}
	return result.Invalid("passed", "the job's catch-up policy requires these occurrences to run")
}

// replaceHorizon replaces the occurrences after j's watermark. Newer time zone data
// never removes an occurrence that is already due. A past occurrence that only the
// newer data has is due too, unless the job has in effect already had it; see
// passMoved.
func (hs *Horizons) replaceHorizon(c *storagev1.ExpandJob, j *storagev1.Job) {
	if c.PassedCount > 0 {
		why := series.WhyCoalesced
		switch {
		case series.MissedRule(j) == storagev1.CatchUp_CATCH_UP_NONE:
			why = series.MissedWhy(j, c.PassedFromMs)
		case c.PassedToMs < series.WindowStart(j, hs.Tx.Stamp):
			why = series.WhySkippedWindow
		}
		hs.Verdicts.Put(c.Tenant, c.JobId, j, &storagev1.RangeVerdict{
			FromMs: c.PassedFromMs, ToMs: c.PassedToMs, Count: c.PassedCount, Why: why,
		})
		j.WatermarkMs = c.PassedToMs
		hs.Verdicts.PassHorizon(c.Tenant, c.JobId, j)
	}
	old := j.Horizon
	j.Horizon = c.Horizon.CloneVT()
	if j.TimerMs != 0 || j.NextMs != 0 { // A paused job simply follows the newer data.
		series.KeepDue(old, j.Horizon, hs.Tx.Stamp-series.Offset(j))
	}
	hs.passMoved(c.Tenant, c.JobId, j, old)
	hs.noteZoneChange(j, old)
}

// passMoved skips occurrences that newer time zone data makes due if they are closer
// to the last decided occurrence than to the old horizon's next one. Such an
// occurrence is the last one, moved, and a daily job must not run twice that day.
func (hs *Horizons) passMoved(tenant, jobID string, j *storagev1.Job, old *storagev1.Horizon) {
	if old == nil {
		return
	}
	nextOldMS := series.InstantAt(old, series.IndexAfter(old, j.WatermarkMs))
	if nextOldMS == 0 {
		return
	}
	next, n := j.Horizon.NextMs, 0
	for n < len(next) && next[n] <= hs.Tx.Stamp-series.Offset(j) && next[n]-j.WatermarkMs < nextOldMS-next[n] {
		n++
	}
	if n > 0 {
		hs.Verdicts.skipRange(tenant, jobID, j, next[0], next[n-1], series.WhySkippedReplaced)
		hs.Verdicts.PassHorizon(tenant, jobID, j)
	}
}

// SetZoneVersion starts or finishes the leader's scan for horizons older than a
// version of the time zone data. The shard's recorded version must never be newer than
// any of its horizons; series.NoteZone lowers it again if an older one arrives.
func (hs *Horizons) SetZoneVersion(c *storagev1.SetZoneVersion) result.Result {
	m := hs.Tx.Meta
	switch {
	case c.Version == "" || !bound.IsName(c.Version):
		return result.Result{Refusal: result.Invalid("version", "malformed")}
	case c.Version <= m.ZoneVersion:
	case !c.Done:
		m.ZoneTarget = c.Version
	case m.ZoneTarget != c.Version:
		return result.Result{Refusal: result.Refuse(result.Aborted, "a horizon computed with older time zone data has been stored since")}
	default:
		m.ZoneVersion, m.ZoneTarget = c.Version, ""
	}
	return result.Result{}
}

// noteZoneChange records in j that newer time zone data changed its known occurrences.
func (hs *Horizons) noteZoneChange(j *storagev1.Job, old *storagev1.Horizon) {
	h := j.Horizon
	if !series.HasContent(old) || old.ZoneVersion == "" || h.ZoneVersion <= old.ZoneVersion {
		return
	}
	was, is, differ := series.FirstDifference(old, h, j.WatermarkMs)
	if !differ {
		return
	}
	j.ZoneChange = &storagev1.ZoneChange{
		FromVersion: old.ZoneVersion, ToVersion: h.ZoneVersion, ChangedMs: hs.Tx.Meta.ClockMs, OldNextMs: was, NewNextMs: is,
	}
}
