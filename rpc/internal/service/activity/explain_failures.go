package activity

import (
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
)

func isFunction(entry *storagev1.JournalEntry) bool {
	return entry.Kind == storagev1.JournalKind_JOURNAL_KIND_RUN
}

// errorSource returns a sentence to append, which has the type and location of the error that e is failing with, or "".
func (in *explainInput) errorSource(e *storagev1.Execution) string {
	at := filters.FailedAttempt(e)
	source := statename.ErrorSource(at.GetErrorType(), at.GetErrorLocation())
	if source == "" || in.MayReadErrors == nil || !in.MayReadErrors(e.Template.GetQueue()) {
		return ""
	}
	return " The last error was " + jobtitle.Line(source) + "."
}

// retryingSteps explains the durable steps of an unfinished execution that have failed, and will be called again.
func (in *explainInput) retryingSteps(e *storagev1.Execution) []finding {
	steps := slices.DeleteFunc(slices.Clone(in.Journals[e].Pending), func(entry *storagev1.JournalEntry) bool { return !isFunction(entry) })
	return explainSteps(e, steps, func(step *storagev1.JournalEntry) finding {
		if step.DeadlineMs > in.NowMS {
			return note(v1.Reason_REASON_STEP_RETRY, "%s retries its step %q at %s, after %s.",
				runName(e), step.Name, timeText(step.DeadlineMs), latestCall(step)).until(step.DeadlineMs)
		}
		return note(v1.Reason_REASON_STEP_RETRY, "%s has been due to retry its step %q since %s, after %s.",
			runName(e), step.Name, timeText(step.DeadlineMs), latestCall(step))
	})
}

// failedSteps explains the durable steps whose failure is recorded. The handler may have dealt with it.
func (in *explainInput) failedSteps(e *storagev1.Execution) []finding {
	return explainSteps(e, in.Journals[e].FailedSteps, func(step *storagev1.JournalEntry) finding {
		f := note(v1.Reason_REASON_STEP_FAILED, "%s recorded the failure of its step %q at %s, after %s.",
			runName(e), step.Name, timeText(step.FinishedMs), latestCall(step))
		if step.Failures < step.Policy.GetMaxAttempts() {
			f.Message += " The error was not retryable."
		}
		return f
	})
}

// explainSteps returns a finding for each of the latest steps. It starts with what describe returns, and adds the step's policy.
func explainSteps(e *storagev1.Execution, steps []*storagev1.JournalEntry, describe func(*storagev1.JournalEntry) finding) []finding {
	var found []finding
	omitted := max(len(steps)-maxNames, 0)
	for _, step := range steps[omitted:] {
		f := describe(step)
		if step.TimedOut {
			f.Message += " That attempt timed out."
		}
		if policy := statename.StepPolicy(convert.JournalEntry(step).Policy, durationText); policy != "" {
			f.Message += " Its policy: " + policy + "."
		}
		found = append(found, f.of(e).fix("See the step's error", command("executions journal", keys.ExecutionID(e))))
	}
	if omitted > 0 {
		found[0].Message += " The journal has " + count(uint64(omitted), "earlier step") + " in the same state."
	}
	return found
}

func latestCall(step *storagev1.JournalEntry) string {
	return fmt.Sprintf("attempt %d of %d", step.Failures, step.Policy.GetMaxAttempts())
}

// requeueOfFailedSteps returns sentences to append, which say what a requeue does with a dead letter's recorded failures, or "".
func (in *explainInput) requeueOfFailedSteps(e *storagev1.Execution) (text string) {
	var kept []string
	for _, step := range in.Journals[e].FailedSteps {
		if step.Name == e.FailedStep {
			text = fmt.Sprintf(" Its step %q failed, and a requeue runs that step again.", step.Name)
		} else {
			kept = append(kept, step.Name)
		}
	}
	if len(kept) > 0 {
		text += " A requeue keeps the recorded failure of " + listNames("step", "steps", kept) +
			", because the handler may have compensated for it. To run such a step again, add --forget NAME."
	}
	return text
}

// cleaningUp explains an unfinished execution that has been cancelled, if its handler may clean up.
func (in *explainInput) cleaningUp(e *storagev1.Execution) []finding {
	if e.Cleanup == nil || e.CancelRequested {
		return nil
	}
	endMS := e.Cleanup.DeadlineMs
	f := note(v1.Reason_REASON_CLEANING_UP, "%s was cancelled, and its handler may clean up until %s.", runName(e), timeText(endMS))
	f.Message += in.interruptedCalls(e)
	return []finding{f.until(endMS).fix("End it without the cleanup", command("executions cancel --skip-cleanup", keys.ExecutionID(e)))}
}

// cleanupOutcome returns sentences to append for a cancelled execution, or "" if it had no cleanup.
func (in *explainInput) cleanupOutcome(e *storagev1.Execution) string {
	if e.Cleanup == nil {
		return ""
	}
	text := " Its handler did not finish cleaning up."
	if e.Cleanup.Finished {
		text = " Its handler ran to its end."
	}
	var unfinished []string
	for _, entry := range in.Journals[e].Pending {
		if isFunction(entry) {
			unfinished = append(unfinished, entry.Name)
		}
	}
	if len(unfinished) > 0 {
		text += " It was still retrying " + listNames("step", "steps", unfinished) + "."
	}
	return text + in.interruptedCalls(e)
}

// interruptedCalls returns a sentence to append, or "". One of the calls may have been a compensation.
func (in *explainInput) interruptedCalls(e *storagev1.Execution) string {
	if names := in.Journals[e].Interrupted; len(names) > 0 {
		return " The cancellation interrupted " + listNames("durable call", "durable calls", names) + ", which the handler has not completed."
	}
	return ""
}
