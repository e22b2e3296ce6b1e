package quarantine

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A release decides every occurrence up to its time, also those of paused and parked jobs:
// the old cluster may have resumed them, and a later resume must not catch up on them.

// isDueBy reports whether a job's row has occurrences that are queued, or undecided and
// possibly due by UntilMS. The execution of a one-shot job is in that row only if the job
// was paused before it fired.
func isDueBy(j *storagev1.Job, untilMS int64) bool {
	switch {
	case j.State == storagev1.JobState_JOB_STATE_DELETED:
		return false
	case series.IsOneShot(j):
		return j.Template != nil && j.Schedule.GetAtMs() <= untilMS
	}
	next, ok := series.Next(j, j.WatermarkMs)
	_, _, isUncomputed := uncomputedRange(j, untilMS)
	return len(j.QueuedMs) > 0 || ok && next <= untilMS-series.Offset(j) || isUncomputed
}

// uncomputedRange returns the range (fromMS, toMS] of nominal times that are due by UntilMS
// but lie beyond a cron job's horizon.
func uncomputedRange(j *storagev1.Job, untilMS int64) (fromMS, toMS int64, ok bool) {
	fromMS, toMS = max(j.WatermarkMs, j.Horizon.GetToMs()), untilMS-series.Offset(j)
	return fromMS, toMS, j.State != storagev1.JobState_JOB_STATE_DELETED && series.ExceedsHorizon(j) && fromMS < toMS
}

// CronRange is a range of a cron job's times that the leader has to count for a release.
type CronRange struct {
	keys.JobRef
	Cron *storagev1.Cron
	// The range excludes FromMS and includes ToMS.
	FromMS, ToMS int64
}

// NextCronRanges returns, in order, the ranges whose counts the next step of a release can
// use. q is the shard's quarantine.
func NextCronRanges(r rows.Reader, q *storagev1.Quarantine) (ranges []CronRange) {
	if len(q.GetCursor()) == 0 || q.Cursor[0] != keys.KindJob {
		return nil
	}
	skips := bound.MaxFindRows
	rowKeys, _ := nextToRelease(r, q, rows.ReadMeta(r).Level, MaxReleaseStep, &skips)
	for _, key := range rowKeys {
		j := rows.JobAt(r, key)
		if j == nil { // an I/O error, which the reader reports
			break
		}
		if fromMS, toMS, ok := uncomputedRange(j, q.UntilMs); ok {
			tenant, jobID, _ := keys.ParseJob(key, keys.KindJob)
			ranges = append(ranges, CronRange{keys.JobRef{Tenant: tenant, JobID: jobID}, j.Schedule.Cron.CloneVT(), fromMS, toMS})
		}
	}
	return ranges
}

// releaseJob releases a job for which isDueBy is true. It returns false, and changes nothing,
// if it needs a count that the command does not have.
func (r *releaseStep) releaseJob(key []byte) bool {
	tenant, jobID, _ := keys.ParseJob(key, keys.KindJob)
	j := rows.JobAt(r.Tx, key)
	if e := search.PausedOneShot(keys.JobRef{Tenant: tenant, JobID: jobID}, j); e != nil {
		j.Template = nil
		r.Tx.PutJob(key, j)
		r.Status.MarkPaused(tenant, jobID, j) // so that a requeue holds the execution
		r.Tx.Meta.FiredTotal++
		r.end(e)
		return true
	}
	var beyond *storagev1.CronCount
	if fromMS, _, ok := uncomputedRange(j, r.q.UntilMs); ok {
		if beyond = r.takeCount(tenant, jobID); beyond == nil || beyond.FirstMs != 0 && beyond.FirstMs <= fromMS {
			return false
		}
	}
	r.skipDue(tenant, jobID, j, beyond)
	r.Tx.PutJob(key, j)
	return true
}

// takeCount returns the command's count for a job, or nil. It discards those before it.
func (r *releaseStep) takeCount(tenant, jobID string) *storagev1.CronCount {
	for i, n := range r.counts {
		if n.Tenant == tenant && n.JobId == jobID {
			r.counts = r.counts[i+1:]
			return n
		}
	}
	return nil
}

// skipDue skips a recurring job's queued and due occurrences. beyond describes those after
// its horizon, and is nil if there can be none.
func (r *releaseStep) skipDue(tenant, jobID string, j *storagev1.Job, beyond *storagev1.CronCount) {
	toMS, queued := r.q.UntilMs-series.Offset(j), uint64(len(j.QueuedMs))
	verdict := dueRange(j, toMS, beyond)
	// A queued occurrence has already used one of max_runs, and may have exhausted the job.
	j.Runs += queued
	r.Verdicts.DropQueued(tenant, jobID, j, series.WhySkippedRestored)
	if verdict != nil {
		r.Verdicts.Put(tenant, jobID, j, verdict)
		j.WatermarkMs = verdict.ToMs
	}
	if verdict != nil || queued > 0 {
		r.q.RecurringJobs++
		r.q.Occurrences += queued + verdict.GetCount()
	}
	if beyond != nil {
		r.Verdicts.PassSkipped(tenant, jobID, j, toMS)
		j.WatermarkMs, j.Horizon = toMS, &storagev1.Horizon{ToMs: toMS}
	}
	j.WindowFromMs = 0
	if j.State != storagev1.JobState_JOB_STATE_ACTIVE || j.Parked {
		r.Verdicts.PassHorizon(tenant, jobID, j)
		return
	}
	r.Scheduler.Disarm(tenant, jobID, j)
	r.Scheduler.Rearm(tenant, jobID, j, 0)
}

// dueRange returns one verdict for j's undecided occurrences up to toMS, or nil if there are
// none.
func dueRange(j *storagev1.Job, toMS int64, beyond *storagev1.CronCount) *storagev1.RangeVerdict {
	v := &storagev1.RangeVerdict{Why: series.WhySkippedRestored}
	next, ok := series.Next(j, j.WatermarkMs)
	if last, any := series.LastUpTo(j, toMS); ok && any && next <= last {
		v.FromMs, v.ToMs, v.Count = next, last, series.Count(j, next, last)
	}
	if beyond.GetFirstMs() != 0 {
		v.FromMs, v.ToMs, v.Count = cmp.Or(v.FromMs, beyond.FirstMs), beyond.LastMs, v.Count+beyond.Count
		if beyond.Count == 0 {
			v.Count = 0
		}
	}
	if v.FromMs == 0 {
		return nil
	}
	return v
}
