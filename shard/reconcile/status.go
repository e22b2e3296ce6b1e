package reconcile

import (
	"cmp"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// maxCatchUpDelayMS is the delay between missed occurrences at the lowest catch-up rate.
	maxCatchUpDelayMS = 60_000

	detailSkippedTwice = "skipped twice"
	detailNotFired     = "due, but has not fired"
)

// checkExecutions checks a time that has at least one execution.
func (c *jobCheck) checkExecutions(atMS int64, executions []query.StoredOutcome) {
	id := func() string { return c.row.Execution(atMS).String() }
	switch {
	case len(executions)+c.verdicts() > 1:
		c.report.gap(gapDuplicate, c.row, single(atMS), id(), describeDuplicate(executions, c.verdicts() > 0))
		return
	case atMS <= c.evidence.redefinedMS || names(c.series, atMS):
	case hasTimeZone(c.job):
		c.report.unknown(unknownTimeZone, c.row.JobRef, 0, atMS)
	default:
		c.report.gap(gapUnexpected, c.row, single(atMS), id(), "the schedule does not name this time")
		return
	}
	status := c.statusOf(executions[0])
	if executions[0].State == storagev1.ExecutionState_EXECUTION_STATE_RUNNING && !status.isHidden {
		status = c.statusOfRun(atMS, status)
	}
	switch {
	case status.problem != "":
		c.report.gap(gapStuck, c.row, single(atMS), id(), status.problem)
	case status.isHidden:
		c.report.unknown(unknownNotPermitted, c.row.JobRef, 1, atMS)
	case status.wait != waitNone:
		c.report.waiting(status.wait, 1)
	default:
		c.report.ok(1)
	}
}

// executionStatus says why an execution makes no progress. It is zero if it does, or has finished.
type executionStatus struct {
	// problem is set if it is stuck.
	problem string
	// isHidden means that the caller may not read its queue.
	isHidden bool
	wait     carillonv1.ReconcileWaitReason
}

func (c *jobCheck) statusOf(e query.StoredOutcome) (status executionStatus) {
	switch problem := stuckDetail(e); {
	case problem == "" || e.DueMS > c.query.NowMS:
	case !c.query.Access.MayRead(c.row.Tenant, e.Queue):
		status.isHidden = true
	default:
		if status.wait = c.waitOf(e); status.wait == waitNone && c.isStuck(e) {
			status.problem = problem
		}
	}
	return status
}

// statusOfRun judges a workflow run by its unfinished steps, because the run itself may take any time. Without any, it returns own.
func (c *jobCheck) statusOfRun(atMS int64, own executionStatus) (status executionStatus) {
	before := c.outcomes.Reads()
	steps := c.outcomes.Steps(c.row.Execution(atMS))
	c.work += c.outcomes.Reads() - before
	if len(steps) == 0 {
		return own
	}
	for _, step := range steps {
		one := c.statusOf(step)
		if one.problem != "" {
			return executionStatus{problem: "a step in queue " + step.Queue + ": " + one.problem}
		}
		status.isHidden, status.wait = status.isHidden || one.isHidden, cmp.Or(status.wait, one.wait)
	}
	return status
}

func describeDuplicate(executions []query.StoredOutcome, isSkipped bool) string {
	var outcomes []string
	for _, e := range executions {
		outcomes = append(outcomes, strings.ToLower(strings.TrimPrefix(e.State.String(), "EXECUTION_STATE_")))
	}
	if isSkipped {
		outcomes = append(outcomes, "skipped")
	}
	return "recorded as " + strings.Join(outcomes, " and as ")
}

// stuckDetail describes an execution that is overdue. It returns "" if e has finished.
func stuckDetail(e query.StoredOutcome) string {
	switch e.State {
	case storagev1.ExecutionState_EXECUTION_STATE_WAITING:
		return detailNotFired
	case storagev1.ExecutionState_EXECUTION_STATE_LEASED:
		return "the lease has expired, but has not been ended"
	case storagev1.ExecutionState_EXECUTION_STATE_RETRYING:
		return "the retry is due, but has not become ready"
	case storagev1.ExecutionState_EXECUTION_STATE_BLOCKED:
		return "still blocked, although no job is ahead of it in its sequence"
	case storagev1.ExecutionState_EXECUTION_STATE_RUNNING:
		return "the workflow has not ended, although no step is in progress"
	case storagev1.ExecutionState_EXECUTION_STATE_READY:
		if e.Held {
			return "still set aside, although no pause applies"
		}
		if e.Started {
			return "ready for a retry, but no worker has claimed it"
		}
		return "ready, but no worker has claimed it"
	}
	return ""
}

// waitOf explains why an unfinished execution that is due makes no progress.
func (c *jobCheck) waitOf(e query.StoredOutcome) carillonv1.ReconcileWaitReason {
	switch {
	case c.meta.Quarantine != nil:
		return waitQuarantine
	case e.State == storagev1.ExecutionState_EXECUTION_STATE_LEASED: // leases expire during a pause too
		return waitNone
	case c.settings.isPaused(c.row, e.Queue):
		return waitPaused
	case e.State == storagev1.ExecutionState_EXECUTION_STATE_WAITING && len(c.job.LiveMs) > 0, e.Follows:
		return waitOverlap
	}
	return waitNone
}

func (c *jobCheck) isStuck(e query.StoredOutcome) bool {
	if e.State == storagev1.ExecutionState_EXECUTION_STATE_LEASED {
		return c.isOverdue(e.DueMS)
	}
	// A deleted job's remaining executions are cancelled when they are next touched.
	return !c.evidence.isDeleted && c.isOverdue(max(e.DueMS, c.runnableSinceMS(e.Queue)))
}

// runnableSinceMS returns a time since which neither a pause nor a quarantine has stopped
// the job's work in a queue. The end of a quarantine is not stored; the time up to which it
// was released is by default the time of the release.
func (c *jobCheck) runnableSinceMS(queue string) int64 {
	released := c.meta.Released
	return max(c.settings.unpausedSinceMS(c.row, queue), released.GetRestoredMs(), min(released.GetUntilMs(), c.query.NowMS))
}

func (c *jobCheck) isOverdue(dueMS int64) bool { return dueMS+c.query.StuckAfterMS < c.query.NowMS }

// overdueToMS returns the latest scheduled time that is overdue, allowing for jitter.
func (c *jobCheck) overdueToMS() int64 {
	return c.query.NowMS - c.query.StuckAfterMS - c.job.Schedule.GetOffsetMs() - 1
}

// checkUndecided checks occurrences after the job's watermark.
func (c *jobCheck) checkUndecided(times run) {
	queue := c.row.Queue()
	switch {
	case c.evidence.isDeleted || c.job.State == storagev1.JobState_JOB_STATE_EXHAUSTED: // they will never be decided
		if reason := c.evidence.doubt(times.firstMS); reason != unknownNone {
			c.report.unknown(reason, c.row.JobRef, times.count, times.lastMS)
			return
		}
		c.report.gap(gapMissing, c.row, times, "", "the job ended before its schedule did")
	case c.meta.Quarantine != nil:
		c.report.waiting(waitQuarantine, times.count)
	case c.settings.isPaused(c.row, queue):
		c.report.waiting(waitPaused, times.count)
	case c.isCatchingUp():
		c.report.waiting(waitCatchUp, times.count)
	case times.firstMS > c.overdueToMS() || !c.isOverdue(c.runnableSinceMS(queue)):
		c.report.ok(times.count)
	case times.firstMS <= c.evidence.otherZoneToMS:
		c.report.unknown(unknownTimeZone, c.row.JobRef, times.count, times.lastMS)
	default:
		c.report.gap(gapStuck, c.row, times, "", detailNotFired)
	}
}

// isCatchingUp reports whether the job's catch-up rate delays its next occurrence, and the
// job is keeping to that rate.
func (c *jobCheck) isCatchingUp() bool {
	j := c.job
	return j.NextMs != 0 && j.TimerMs > j.NextMs+j.Schedule.GetOffsetMs() && !c.isOverdue(j.TimerMs) &&
		j.TimerMs <= c.meta.ClockMs+maxCatchUpDelayMS
}
