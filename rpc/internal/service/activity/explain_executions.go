package activity

import (
	"fmt"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/runs"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// overdueMS is how long after its time work may still be unprocessed in a healthy cluster.
const overdueMS = 5000

// runName names an execution at the start of a sentence.
func runName(e *storagev1.Execution) string {
	switch e.Kind {
	case storagev1.ExecutionKind_EXECUTION_KIND_TRIGGER:
		return "The manual run of " + timeText(e.NominalMs)
	case storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL:
		return "The backfill run for " + timeText(e.NominalMs)
	case storagev1.ExecutionKind_EXECUTION_KIND_STEP:
		return stepName(e)
	}
	return "The run for " + timeText(e.NominalMs)
}

// timerOf returns when a waiting or retrying execution becomes ready.
func timerOf(e *storagev1.Execution) int64 {
	if e.State == storagev1.ExecutionState_EXECUTION_STATE_WAITING {
		return e.NominalMs
	}
	return e.ReadyMs
}

// isDue reports whether e is ready, or will be in a moment.
func (in *explainInput) isDue(e *storagev1.Execution) bool {
	if isBlocked(e) || isRunningWorkflow(e) {
		return false
	}
	late := in.NowMS - timerOf(e)
	return e.State == storagev1.ExecutionState_EXECUTION_STATE_READY || !isLeased(e) && late >= -1 && late < overdueMS
}

func (in *explainInput) pending(e *storagev1.Execution) (found []finding) {
	switch atMS := timerOf(e); {
	case isBlocked(e) && e.ExtraRun:
		found = append(found, in.blockedByOverlap(e))
	case isBlocked(e):
		found = append(found, in.blocked(e))
	case isRunningWorkflow(e):
		found = append(found, in.workflow(e))
	case isLeased(e) && in.Quarantine == nil:
		found = append([]finding{running(e)}, in.lingering(e)...)
	case e.Suspension != nil && !in.isDue(e) && atMS > in.NowMS:
		found = in.suspended(e)
	case !isLeased(e) && !in.isDue(e) && atMS > in.NowMS:
		found = append(found, in.notReady(e).until(atMS))
	case in.Quarantine != nil:
	case in.isDue(e):
		if found = in.capacity(e); waitsForUpgrade(e) {
			found = append(found, outdatedWorker(e))
		}
	case in.IsDeferring: // a limit or a lack of workers may be the real cause
		found = slices.DeleteFunc(in.capacity(e), func(f finding) bool { return f.Reason == v1.Reason_REASON_READY })
		found = append(found, in.overdue(atMS))
	default:
		found = append(found, in.overdue(atMS))
	}
	retry := spec.RetryOf(e)
	if endMS := e.BudgetStartedMs + retry.GetMaxElapsedMs(); retry.GetStrictMaxElapsed() && e.BudgetStartedMs != 0 && endMS < in.NowMS &&
		!isLeased(e) && len(found) > 0 {
		outcome := "become a dead letter"
		if isStep(e) {
			outcome = "fail"
		}
		found[0].Message += " The time limit for its attempts ended at " + timeText(endMS) + ", so it will " + outcome + " instead of starting."
	}
	found = slices.Concat(in.cleaningUp(e), found, in.retryingSteps(e), in.failedSteps(e))
	for _, f := range found {
		f.of(e)
	}
	return found
}

func running(e *storagev1.Execution) finding {
	f := note(v1.Reason_REASON_RUNNING, "%s is running on worker %s, since %s.", runName(e), e.Worker, timeText(e.LeasedMs))
	if e.CancelRequested {
		f.Message += " The worker has been asked to stop it."
	} else if e.Template.GetAtMostOnce() {
		f.Message += " It starts at most once, so this is its only attempt."
	}
	return f
}

// notReady explains an execution whose time has not come.
func (in *explainInput) notReady(e *storagev1.Execution) finding {
	if e.State == storagev1.ExecutionState_EXECUTION_STATE_WAITING {
		return note(v1.Reason_REASON_NOT_DUE, "The job is not due until %s.", timeText(e.NominalMs)).
			fix("Reschedule it for now", in.jobCommand("update --in 0s"))
	}
	if waitsForUpgrade(e) {
		return outdatedWorker(e)
	}
	f := blocker(v1.Reason_REASON_BACKOFF, "%s is backing off after attempt %d, until %s.", runName(e), e.Attempt, timeText(e.ReadyMs))
	if n := len(e.Attempts); n > 0 && e.Attempts[n-1].Outcome == storagev1.Outcome_OUTCOME_SNOOZED {
		f = blocker(v1.Reason_REASON_BACKOFF, "%s was snoozed by its worker until %s.", runName(e), timeText(e.ReadyMs))
	}
	f.Message += in.errorSource(e)
	return f.fix("Retry it now", command("executions retry", keys.ExecutionID(e)))
}

func waitsForUpgrade(e *storagev1.Execution) bool {
	n := len(e.Attempts)
	return e.UpgradeWaitStartedMs != 0 && n > 0 && e.Attempts[n-1].Outcome == storagev1.Outcome_OUTCOME_RELEASED && e.Attempts[n-1].Error != ""
}

// outdatedWorker leaves out the worker's error, which only callers who may read payloads can see.
func outdatedWorker(e *storagev1.Execution) finding {
	return blocker(v1.Reason_REASON_OUTDATED_WORKER, "%s has been waiting for a newer worker since %s, because worker %s does not know "+
		"its handler or one of its arguments. This uses no attempts.", runName(e), timeText(e.UpgradeWaitStartedMs), e.Attempts[len(e.Attempts)-1].Worker).
		fix("See what the worker lacks", command("executions get", keys.ExecutionID(e)))
}

func (in *explainInput) overdue(dueMS int64) finding {
	if in.IsDeferring {
		return blocker(v1.Reason_REASON_OVERDUE, "The job has been due since %s, and waits for a worker in the backlog of a busy server. "+
			"This wait does not make it count as missed.", timeText(dueMS)).
			fix("See the size and age of the backlog", "carillon cluster status")
	}
	return blocker(v1.Reason_REASON_OVERDUE, "The job has been due since %s, but its shard has not processed it yet. "+
		"The cluster may be overloaded or catching up, or may not trust its clock.", timeText(dueMS)).
		fix("Check the cluster's alarms", "carillon cluster status")
}

func (in *explainInput) finished(e *storagev1.Execution) finding {
	var f finding
	switch e.State {
	case storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED:
		return note(v1.Reason_REASON_SUCCEEDED, "%s succeeded at %s.", runName(e), timeText(e.FinishedMs)).of(e)
	case storagev1.ExecutionState_EXECUTION_STATE_DEAD:
		f = in.dead(e)
	case storagev1.ExecutionState_EXECUTION_STATE_EXPIRED:
		f = note(v1.Reason_REASON_EXPIRED, "%s expired at %s, because it had not started by the job's start deadline.", runName(e), timeText(e.FinishedMs))
	case storagev1.ExecutionState_EXECUTION_STATE_CANCELLED:
		if e.ReplacedBy != "" { // running it now would undo the newer job's work
			return note(v1.Reason_REASON_CANCELLED, "%s was replaced by job %s, which has the same debounce key.", runName(e), e.ReplacedBy).
				fix("Look at that job", command("jobs explain --tenant "+usertext.ShellQuote(in.Ref.Tenant), e.ReplacedBy)).of(e)
		}
		f = note(v1.Reason_REASON_CANCELLED, "%s was cancelled at %s.%s", runName(e), timeText(e.FinishedMs), in.cleanupOutcome(e))
	default:
		why := "skipped_missed"
		if e.Restored {
			why = "skipped_restored"
		}
		f = note(skips[why].reason, "%s was skipped: %s.", runName(e), skips[why].cause)
	}
	switch {
	case isStep(e):
		f.listSteps(query.RunID(e))
	case in.CanReportAgain[e]:
		f.Message += " If it is requeued and succeeds, its parent gets the result. Requeue the parent too if that has failed."
	case hasReportedOutcome(e):
		referToParent(f, e.Parent)
	case in.Job == nil:
		f.fix("", "") // nothing can run without the job
	case f.Command == "" && in.Job.Sequence == nil && in.Job.UniqueKey+in.Job.DebounceKey == "": // a job with a key cannot be triggered
		in.runNow(f)
	}
	return f.of(e)
}

func (in *explainInput) runNow(f finding) finding {
	return f.fix("Run the job now", in.jobCommand("trigger"))
}

func (in *explainInput) dead(e *storagev1.Execution) finding {
	cause, remedy := deadCause(e), "Requeue it"
	if isStep(e) {
		return note(v1.Reason_REASON_WORKFLOW, "%s is not retried unless its run is requeued: %s.%s", runName(e), cause, in.errorSource(e))
	}
	if failed := stepsIn(in.Workflows[e].Steps, storagev1.StepState_STEP_STATE_FAILED); failed != "" && !e.Restored {
		cause, remedy = "it failed in "+failed, "Requeue it, which resumes from the failed steps"
	}
	if in.Workflows[e].TimedOut && !e.Restored {
		cause, remedy = "it exceeded its run timeout", "Requeue it, which resumes the unfinished steps with a new time limit"
	}
	f := note(v1.Reason_REASON_DEAD_LETTER, "%s is a dead letter: %s.", runName(e), cause)
	f.Message += in.errorSource(e) + in.requeueOfFailedSteps(e) + in.unreceivedSignals(e)
	if rows.HoldsPosition(e) {
		f.Message += fmt.Sprintf(" Later jobs of sequence %q wait until it is requeued and finishes, or is purged.", e.Template.GetSequence().GetKey())
	}
	if hasReportedOutcome(e) && !in.CanReportAgain[e] { // see referToParent
		return f
	}
	if newerID := in.Job.GetSupersededBy(); newerID != "" && e.Template.GetDebounced() {
		f.Message += fmt.Sprintf(" It cannot be requeued, because the newer job %s has the same debounce key.", newerID)
		return f.fix("Look at that job", command("jobs explain --tenant "+usertext.ShellQuote(in.Ref.Tenant), newerID))
	}
	return in.requeue(f, remedy, e)
}

// requeue suggests a requeue of e with the options without which it would fail in the same way.
func (in *explainInput) requeue(f finding, remedy string, e *storagev1.Execution) finding {
	words := "dead-letters requeue"
	if changed := in.Outdated[e]; len(changed) > 0 {
		f.Message += " The job has changed since: " + strings.Join(changed, ", ") + "."
		remedy, words = "Requeue it with the job's current definition", words+" --use-current-definition"
	} else if len(in.Workflows[e].Steps) > 0 && !e.Restored {
		f.Message += " If the definition is at fault, update the job and add --use-current-definition."
	}
	var sources []string
	for _, p := range in.Workflows[e].Steps {
		// Such an error names only steps and limits, so any reader may see it.
		if source := runs.UnusableSource(p); source != "" && !slices.Contains(sources, source) {
			sources = append(sources, source)
			f.Message += fmt.Sprintf(" Step %s could not start, because %s.", p.Name, p.Error)
			remedy, words = "Correct the step that returned the result, and repeat it", words+" --repeat-step "+source
		}
	}
	if c := runs.FindCompensation(e.Template, in.Workflows[e].Steps, sources); c != nil {
		f.Message += fmt.Sprintf(" Step %s has already run, and may have undone the work before it. A requeue must therefore say what "+
			"becomes of %s, with --repeat-step or --keep-step.", c.Step, c.List())
		return f.fix("List its steps", command("executions steps", keys.ExecutionID(e)))
	}
	if len(in.Journals[e].FailedChildren) > 0 {
		return in.forgetChildren(f, remedy, words, e)
	}
	return f.fix(remedy, command(words, keys.ExecutionID(e)))
}

func endOfOnlyAttempt(e *storagev1.Execution) string {
	switch e.Attempts[len(e.Attempts)-1].Outcome {
	case storagev1.Outcome_OUTCOME_LOST:
		return "lost its lease"
	case storagev1.Outcome_OUTCOME_TIMED_OUT:
		return "timed out"
	default:
		return "did not succeed"
	}
}

func deadCause(e *storagev1.Execution) string {
	switch spec.DeadReason(e) {
	case storagev1.DeadReason_DEAD_REASON_POISONED:
		return "several workers in a row stopped responding while they ran it"
	case storagev1.DeadReason_DEAD_REASON_RESTORED:
		return skips["skipped_restored"].cause
	}
	if e.Template.GetAtMostOnce() && len(e.Attempts) > 0 {
		return "it starts at most once, and its attempt " + endOfOnlyAttempt(e) + ", so check what it has done before you requeue it"
	}
	if e.Error == spec.OnlyAttemptError {
		return "its only attempt was interrupted, so check what it has done before you requeue it"
	}
	cause := "it failed after " + failedAttempts(e)
	if spec.RetryOf(e).GetMaxElapsedMs() > 0 && strings.HasPrefix(e.Error, "no retry within retry.max_elapsed") {
		cause += ", and the time limit for its attempts allowed no more"
	}
	return cause
}
