package recurring

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/internal/events"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Verdicts records why occurrences get no execution.
type Verdicts struct {
	Tx       *txn.Tx
	Settings *settings.Cache
	Events   *events.Log
}

// Put records why instants of j got no execution.
func (vs *Verdicts) Put(tenant, jobID string, j *storagev1.Job, v *storagev1.RangeVerdict) {
	vs.Tx.Work++
	v.RecordedMs = vs.Tx.Meta.ClockMs
	bucket := keys.HistoryBucket(vs.Tx.Meta, vs.Settings.Retention(tenant, j.Template))
	vs.Tx.Put(VerdictKey(bucket, tenant, jobID, j, v), v)
	ev := vs.Events.EmitJob(storagev1.EventType_EVENT_TYPE_SKIPPED, tenant, jobID, j)
	ev.NominalMs, ev.ToMs, ev.Count, ev.Reason = v.FromMs, v.ToMs, v.Count, v.Why
	series.CountSkipped(vs.Tx.Meta, v.Why, v.Count)
}

// VerdictKey returns the key of a verdict of j in a history bucket.
func VerdictKey(bucket uint32, tenant, jobID string, j *storagev1.Job, v *storagev1.RangeVerdict) []byte {
	id := keys.Identity{Tenant: tenant, JobID: jobID, Incarnation: j.Incarnation, NominalMS: v.FromMs}
	if v.Why == series.WhySkippedGap || v.Why == series.WhySkippedExcluded {
		// Use a separate key, because another pattern may fire or be skipped at the
		// same time.
		id.Discriminator = v.Why
	}
	return keys.Ended(bucket, &id, keys.CharRange)
}

// skipMissed skips those of the missed occurrences from..to that j's catch-up policy does
// not run.
func (vs *Verdicts) skipMissed(tenant, jobID string, j *storagev1.Job, from, to int64) {
	if skipTo, why := series.Skipped(j, from, to, vs.Tx.Stamp); skipTo >= from {
		vs.skipRange(tenant, jobID, j, from, skipTo, why)
	}
}

// skipRange records one verdict for the occurrences from..to and moves the watermark
// past them.
func (vs *Verdicts) skipRange(tenant, jobID string, j *storagev1.Job, from, to int64, why string) {
	vs.Put(tenant, jobID, j, &storagev1.RangeVerdict{FromMs: from, ToMs: to, Count: series.Count(j, from, to), Why: why})
	j.WatermarkMs = to
}

// CloseUpTo skips the instants of j that are known and undecided, up to toMS.
func (vs *Verdicts) CloseUpTo(tenant, jobID string, j *storagev1.Job, toMS int64, why string) {
	next, ok := series.Next(j, j.WatermarkMs)
	if last, any := series.LastUpTo(j, toMS); ok && any && next <= last {
		vs.skipRange(tenant, jobID, j, next, last, why)
	}
}

// CloseUnknown skips a cron job's occurrences between the end of its horizon and toMS.
// Their number is unknown.
func (vs *Verdicts) CloseUnknown(tenant, jobID string, j *storagev1.Job, toMS int64, why string) {
	if from := max(j.WatermarkMs, j.Horizon.GetToMs()) + 1; series.ExceedsHorizon(j) && from < toMS {
		vs.Put(tenant, jobID, j, &storagev1.RangeVerdict{FromMs: from, ToMs: toMS, Why: why})
	}
}

// CloseDeleted records verdicts for the undecided past occurrences of a job that is
// being deleted.
func (vs *Verdicts) CloseDeleted(tenant, jobID string, j *storagev1.Job) {
	vs.DropQueued(tenant, jobID, j, series.WhySkippedDeleted)
	if series.IsOneShot(j) || series.RunsLeft(j) == 0 {
		return
	}
	if j.State != storagev1.JobState_JOB_STATE_EXHAUSTED {
		vs.CloseUpTo(tenant, jobID, j, vs.Tx.Stamp, series.WhySkippedDeleted)
		vs.CloseUnknown(tenant, jobID, j, vs.Tx.Stamp, series.WhySkippedDeleted)
	}
	vs.PassSkipped(tenant, jobID, j, vs.Tx.Stamp)
}

// DropQueued skips the occurrences that wait for an earlier one.
func (vs *Verdicts) DropQueued(tenant, jobID string, j *storagev1.Job, why string) {
	for _, nominal := range j.QueuedMs {
		vs.Put(tenant, jobID, j, oneVerdict(nominal, why))
	}
	j.QueuedMs, j.QueuedLateMs = nil, nil
}

// PassHorizon removes everything up to the watermark from j's horizon, and records
// verdicts for the skipped ranges in that part.
func (vs *Verdicts) PassHorizon(tenant, jobID string, j *storagev1.Job) {
	h := j.Horizon
	if h == nil {
		return
	}
	i, _ := slices.BinarySearch(h.NextMs, j.WatermarkMs+1)
	h.NextMs = h.NextMs[i:]
	vs.PassSkipped(tenant, jobID, j, j.WatermarkMs)
}

// PassSkipped records verdicts for the horizon's skipped ranges up to toMS and removes
// them.
func (vs *Verdicts) PassSkipped(tenant, jobID string, j *storagev1.Job, toMS int64) {
	for h := j.Horizon; len(h.GetSkipped()) > 0 && h.Skipped[0].ToMs <= toMS; h.Skipped = h.Skipped[1:] {
		vs.Put(tenant, jobID, j, h.Skipped[0])
	}
}

func oneVerdict(nominal int64, why string) *storagev1.RangeVerdict {
	return &storagev1.RangeVerdict{FromMs: nominal, ToMs: nominal, Count: 1, Why: why}
}
