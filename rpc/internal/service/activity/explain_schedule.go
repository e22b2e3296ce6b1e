package activity

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// skips explains the values of RangeVerdict.why.
var skips = map[string]struct {
	reason v1.Reason
	cause  string
}{
	"skipped_missed":   {v1.Reason_REASON_MISSED, "the time was missed in an outage or a pause, and the catch-up policy does not make up for it"},
	"skipped_window":   {v1.Reason_REASON_MISSED, "the time was missed by more than the job's catch-up window"},
	"skipped_paused":   {v1.Reason_REASON_MISSED, "the job was paused at the time"},
	"coalesced":        {v1.Reason_REASON_MISSED, "the time was missed in an outage or a pause, and the catch-up policy runs only the latest missed time"},
	"skipped_restored": {v1.Reason_REASON_MISSED, "the cluster was restored from a backup, and it may have run before the restore"},
	"skipped_overlap":  {v1.Reason_REASON_OVERLAP, "an earlier run had not ended, and the overlap policy allows no other"},
	"skipped_excluded": {v1.Reason_REASON_SKIPPED, "the schedule excludes that time"},
	"skipped_gap":      {v1.Reason_REASON_SKIPPED, "daylight saving time skips that local time"},
	"skipped_replaced": {v1.Reason_REASON_SKIPPED, "the schedule was changed while jitter delayed the run"},
}

// schedule explains when a recurring job fires next. A one-shot job's execution says that itself.
func (in *explainInput) schedule() []finding {
	j := in.Job
	dueMS := cmp.Or(j.TimerMs, j.NextMs)
	switch {
	case in.State == storagev1.JobState_JOB_STATE_DELETED:
		return []finding{note(v1.Reason_REASON_DELETED, "The job was deleted at %s.", timeText(j.DeletedMs))}
	case j.Schedule.GetEvery() == nil && j.Schedule.GetCron() == nil || in.State == storagev1.JobState_JOB_STATE_PAUSED:
		return nil
	case in.State == storagev1.JobState_JOB_STATE_EXHAUSTED:
		return []finding{in.runNow(note(v1.Reason_REASON_EXHAUSTED, "The schedule has reached its end or its maximum number of runs."))}
	case (j.Parked || dueMS <= in.NowMS) && (in.Quarantine != nil || in.isPaused(in.Queue)):
		return nil
	case j.Parked:
		return []finding{note(v1.Reason_REASON_READY, "A pause has ended, and the job is about to be resumed.")}
	case j.NextMs == 0:
		return []finding{note(v1.Reason_REASON_NOT_DUE, "The job's next time is being computed.")}
	case in.NowMS-dueMS >= overdueMS:
		return []finding{in.overdue(dueMS)}
	case dueMS > j.NextMs+j.Schedule.OffsetMs:
		return []finding{blocker(v1.Reason_REASON_CATCHING_UP, "The job is making up for missed runs at its catch-up rate, and has reached %s.", timeText(j.NextMs)).
			until(dueMS).fix("Catch up as fast as possible", in.jobCommand(fmt.Sprint("update --catch-up-per-minute ", limits.MaxCatchUpPerMinute)))}
	}
	f := note(v1.Reason_REASON_NOT_DUE, "The next run is due at %s.", timeText(dueMS))
	if dueMS > j.NextMs {
		f.Message += fmt.Sprintf(" Jitter delays it from %s.", timeText(j.NextMs))
	}
	return []finding{in.runNow(f).until(dueMS)}
}

// queued explains the occurrences that the overlap policy holds back.
func (in *explainInput) queued() []finding {
	queued := in.Job.QueuedMs
	if len(queued) == 0 || len(in.Job.LiveMs) == 0 {
		return nil
	}
	f := blocker(v1.Reason_REASON_OVERLAP, "The overlap policy makes the run for %s wait until an earlier run has ended.", timeText(queued[0]))
	if len(queued) > 1 {
		f.Message += fmt.Sprintf(" Behind it: %s.", count(uint64(len(queued)-1), "more run"))
	}
	return []finding{in.ofBlocker(f).fix("Let the job's runs overlap", in.jobCommand("update --overlap allow"))}
}

// blockedByOverlap explains a requeued or backfilled execution that waits for another of its job.
func (in *explainInput) blockedByOverlap(e *storagev1.Execution) finding {
	f := blocker(v1.Reason_REASON_OVERLAP, "%s waits until the job has no other active run, as its overlap policy requires.", runName(e))
	return f.fix("Let the job's runs overlap", in.jobCommand("update --overlap allow"))
}

// ofBlocker points f at the execution that others must not overlap, if there is one.
func (in *explainInput) ofBlocker(f finding) finding {
	if i := slices.IndexFunc(in.Pending, (*storagev1.Execution).GetBlocks); i >= 0 {
		f.of(in.Pending[i])
	}
	return f
}

// skipped explains the latest occurrences that got no execution.
func (in *explainInput) skipped() []finding {
	v := in.Skipped
	if v == nil {
		return nil
	}
	runs := "The run for " + timeText(v.FromMs) + " was"
	if v.ToMs > v.FromMs {
		runs = "The runs from " + timeText(v.FromMs) + " to " + timeText(min(v.ToMs, in.NowMS)) + " were"
	}
	skip := skips[v.Why]
	f := note(cmp.Or(skip.reason, v1.Reason_REASON_SKIPPED), "%s skipped: %s.", runs, cmp.Or(skip.cause, v.Why))
	forbidsOverlap := in.Job.Overlap > storagev1.Overlap_OVERLAP_ALLOW
	switch {
	case f.Reason == v1.Reason_REASON_OVERLAP && forbidsOverlap && in.Job.Overlap != storagev1.Overlap_OVERLAP_QUEUE_ALL:
		f.Blocking = len(in.Job.LiveMs) > 0
		in.ofBlocker(f).fix("Queue future runs instead of skipping them", in.jobCommand("update --overlap queue-all"))
	case f.Reason == v1.Reason_REASON_SKIPPED || v.Count == 0 || v.Count > limits.DefaultBackfill:
		in.runNow(f)
	default:
		// The id makes it safe to paste the command twice.
		backfill := fmt.Sprintf("backfill --id skipped-%d --from %s --to %s", v.FromMs, exactTime(v.FromMs), exactTime(v.ToMs))
		if forbidsOverlap {
			backfill += " --overlap queue-all"
		}
		f.fix("Make up for "+count(v.Count, "run"), in.jobCommand(backfill))
	}
	return []finding{f}
}

func exactTime(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339Nano) }
