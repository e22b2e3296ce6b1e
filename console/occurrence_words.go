package console

import (
	"cmp"
	"fmt"
	"time"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// notableLateness is the delay from which a start is worth mentioning.
const notableLateness = 5 * time.Second

var executionStateReasons = map[v1.ExecutionState]string{
	v1.ExecutionState_EXECUTION_STATE_WAITING:   "It is not due yet.",
	v1.ExecutionState_EXECUTION_STATE_READY:     "It is due, and has not started yet.",
	v1.ExecutionState_EXECUTION_STATE_LEASED:    "A worker is running it.",
	v1.ExecutionState_EXECUTION_STATE_RETRYING:  "An attempt did not succeed, and the next one is not due yet.",
	v1.ExecutionState_EXECUTION_STATE_BLOCKED:   "It is due, and waits for an earlier job of its sequence or debounce key, or another run.",
	v1.ExecutionState_EXECUTION_STATE_RUNNING:   "Its steps have not all finished.",
	v1.ExecutionState_EXECUTION_STATE_DEAD:      "It failed, and will not be tried again unless it is requeued.",
	v1.ExecutionState_EXECUTION_STATE_CANCELLED: "It was cancelled by a user, by the overlap policy, or because the job was deleted.",
	v1.ExecutionState_EXECUTION_STATE_EXPIRED:   "No worker started it before the job's start deadline.",
	v1.ExecutionState_EXECUTION_STATE_SKIPPED:   "It was skipped by the catch-up policy, or after a restore from a backup.",
}

// skipReasons explain the values of Occurrence.why. They fit one occurrence as well as a range.
var skipReasons = map[string]string{
	"missed":    "The scheduled time was missed, for example in an outage or a pause, and the catch-up policy skips missed runs.",
	"coalesced": "The scheduled time was missed, for example in an outage or a pause, and the catch-up policy runs only the latest missed run.",
	"window":    "The scheduled time was missed by more than the job's catch-up window.",
	"paused":    "The job was paused at the time, by itself or through its queue, its tenant or a pause rule.",
	"overlap":   "An earlier run had not ended, and the overlap policy does not let this one start or wait.",
	"excluded":  "The schedule excludes this date or time.",
	"gap":       "The clocks go forward past the scheduled time on this day, for daylight saving time.",
	"deleted":   "The job was deleted while this run was queued behind an earlier one.",
	"replaced":  "The schedule was changed while this run was delayed by jitter.",
	"restored":  "The cluster was restored from a backup, and this may already have run before the restore.",
}

func skipReason(why string) string {
	return cmp.Or(skipReasons[why], "The server's reason is "+why+".")
}

func stateOutcome(state v1.ExecutionState) badge {
	return badgeOf(state).because(executionStateReasons[state])
}

// occurrenceOutcome explains an entry of a job's timeline.
func occurrenceOutcome(o *v1.Occurrence, now time.Time) badge {
	isFuture := o.Time.AsTime().After(now)
	switch {
	case o.Verdict == v1.Verdict_VERDICT_SKIPPED && isFuture:
		return badge{"Will be skipped", "neutral", skipReason(o.Why)}
	case o.Verdict == v1.Verdict_VERDICT_SKIPPED:
		return badgeOf(o.Verdict).because(skipReason(o.Why))
	case o.Verdict == v1.Verdict_VERDICT_COALESCED:
		return badgeOf(o.Verdict).because(skipReason("coalesced"))
	case o.Verdict == v1.Verdict_VERDICT_QUEUED:
		return badgeOf(o.Verdict).because("An earlier run has not ended, and the overlap policy makes this one wait for it.")
	case o.Why == "paused":
		return badge{"Paused", "warn", "The job is paused. Whether this runs is decided when the pause ends."}
	case o.Verdict == v1.Verdict_VERDICT_WAITING && isFuture:
		return stateOutcome(v1.ExecutionState_EXECUTION_STATE_WAITING)
	case o.Verdict == v1.Verdict_VERDICT_WAITING:
		return badgeOf(o.Verdict).because("It has not started yet. Jitter, catching up or an overloaded cluster can delay it.")
	}
	out := stateOutcome(o.State)
	switch lateness := o.Lateness.AsDuration(); {
	case o.Why == "restored":
		out.Reason = skipReason(o.Why)
	case o.Verdict == v1.Verdict_VERDICT_LATE:
		out.Reason = "The scheduled time was missed, and the catch-up policy made up for it. " + out.Reason
	case lateness >= notableLateness && o.Kind != v1.ExecutionKind_EXECUTION_KIND_BACKFILL:
		out.Reason = fmt.Sprintf("It started %s late. %s", formatRoughDuration(lateness), out.Reason)
	}
	return out
}

// executionOutcome explains the state of an execution.
func executionOutcome(e *v1.Execution) badge {
	out := executionState(e)
	switch {
	case e.CleanupDeadline != nil:
		return badge{"Cleaning up", "warn", "It was cancelled. Its handler may run further durable steps, and then it ends as cancelled."}
	case e.State == v1.ExecutionState_EXECUTION_STATE_LEASED && e.CancelRequested:
		return badge{out.Label + ", cancel requested", "warn", "Its worker learns that it was cancelled with its next heartbeat, and there will be no further attempt."}
	case e.State == v1.ExecutionState_EXECUTION_STATE_RUNNING && e.CancelRequested:
		return badge{out.Label + ", cancel requested", "warn", "No further step starts. The run ends when its running steps have stopped."}
	case e.State == v1.ExecutionState_EXECUTION_STATE_DEAD && isStep(e):
		out.Reason = "It failed, and will not be tried again unless its run is requeued."
	case e.State == v1.ExecutionState_EXECUTION_STATE_CANCELLED && isStep(e):
		out.Reason = "It was cancelled by a user, or because its run was stopped."
	case e.State == v1.ExecutionState_EXECUTION_STATE_CANCELLED && e.ParentId != "":
		out.Reason = "It was cancelled by a user, or because its parent ended."
	case e.DeadReason == v1.DeadReason_DEAD_REASON_FAILED && e.AtMostOnce && !isRun(e):
		out.Reason = "It starts at most once, and its attempt did not succeed. Check what it has already done before you requeue it."
	case e.DeadReason == v1.DeadReason_DEAD_REASON_POISONED:
		out.Reason = "Several workers in a row stopped responding while they ran it, so it may be crashing them. It runs again only if it is requeued."
	case e.DeadReason == v1.DeadReason_DEAD_REASON_RESTORED:
		out.Reason = skipReason("restored") + " It runs again only if it is requeued."
	case e.State == v1.ExecutionState_EXECUTION_STATE_DEAD && isRun(e):
		out.Reason = "A step failed. A requeue retries the failed steps and items, and then the steps after them."
	}
	return out
}

var attemptReasons = map[v1.Outcome]string{
	v1.Outcome_OUTCOME_FAILED_FINAL: "The worker reported that a retry would not help.",
	v1.Outcome_OUTCOME_SNOOZED:      "The worker postponed it.",
	v1.Outcome_OUTCOME_RELEASED:     "The worker gave it back, which does not count as an attempt.",
	v1.Outcome_OUTCOME_LOST:         "The lease expired without a heartbeat or a result. The worker may have crashed.",
	v1.Outcome_OUTCOME_LATE:         "The worker reported after its lease had ended, so the report had no effect.",
	v1.Outcome_OUTCOME_TIMED_OUT:    "It was still running at the end of the attempt timeout.",
}

// stepLabel names the step and the item that an execution belongs to, if any.
func stepLabel(e *v1.Execution) string {
	if e.Item == nil {
		return e.Step
	}
	return fmt.Sprintf("%s, item %d", e.Step, *e.Item)
}

// originOf names what created an execution, and is empty for the schedule.
func originOf(kind v1.ExecutionKind) string {
	switch kind {
	case v1.ExecutionKind_EXECUTION_KIND_TRIGGER:
		return "Manual run"
	case v1.ExecutionKind_EXECUTION_KIND_BACKFILL:
		return "Backfill"
	case v1.ExecutionKind_EXECUTION_KIND_STEP:
		return "Workflow run"
	}
	return ""
}
