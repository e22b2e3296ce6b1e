package statename

import (
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// RetryingOrSuspended stands for the state RETRYING of an execution that could not be read. Last runs, occurrences and failures have
// only the state, so it takes the execution to tell the two apart.
const RetryingOrSuspended = "retrying-or-suspended"

// maxListedNames limits the signals or children that one phrase names.
const maxListedNames = 3

// Execution returns the word for an execution's state. For a suspended one, which the API calls RETRYING, it returns a phrase such
// as "sleeping", "waiting for signal approved" or "waiting for 3 children".
func Execution(e *v1.Execution) string {
	s := e.GetSuspension()
	if s == nil {
		return Of(e.GetState())
	}
	sources := named("signal", s.Signals)
	switch {
	case s.Children == 1:
		sources = append(sources, "1 child")
	case s.Children > 1 && s.All:
		sources = append(sources, fmt.Sprint(s.Children, " children"))
	case s.Children > 1:
		sources = append(sources, fmt.Sprint("one of ", s.Children, " children"))
	case len(sources) == 0:
		return "sleeping"
	}
	return "waiting for " + strings.Join(sources, " or ")
}

// IsRetryingStep reports whether a journal entry is a step whose function has failed, and may be called again.
func IsRetryingStep(entry *v1.JournalEntry) bool {
	return entry.Kind == v1.JournalKind_JOURNAL_KIND_RUN && entry.State == v1.JournalState_JOURNAL_STATE_PENDING
}

// EntryState returns the word for the state of a journal entry.
func EntryState(entry *v1.JournalEntry) string {
	if IsRetryingStep(entry) {
		return "retrying"
	}
	return Of(entry.State)
}

// EntryAttempts returns a phrase such as "2 of 5" for the calls of a step's function. It is empty if the step has no policy, because
// its calls are then not counted.
func EntryAttempts(entry *v1.JournalEntry) string {
	if entry.Policy == nil {
		return ""
	}
	calls := entry.Failures
	if entry.State == v1.JournalState_JOURNAL_STATE_DONE {
		calls++
	}
	return fmt.Sprint(calls, " of ", entry.Policy.MaxAttempts)
}

// EntryDuration returns how long the latest call of a step's function took, or how long a finished sleep, wait or child lasted. It
// returns nil for other entries, and if the worker did not report the time.
func EntryDuration(entry *v1.JournalEntry) *durationpb.Duration {
	switch entry.Kind {
	case v1.JournalKind_JOURNAL_KIND_RUN:
		return entry.RunTime
	case v1.JournalKind_JOURNAL_KIND_SLEEP, v1.JournalKind_JOURNAL_KIND_WAIT, v1.JournalKind_JOURNAL_KIND_CHILD:
		if entry.FinishTime != nil {
			return durationpb.New(entry.FinishTime.AsTime().Sub(entry.CreateTime.AsTime()))
		}
	}
	return nil
}

// StepPolicy returns a phrase such as "backoff 1s to 1m, timeout 30s", with the durations as format writes them. EntryAttempts has the
// rest of the policy. The phrase is empty if p is nil, or allows one call of any length.
func StepPolicy(p *v1.StepPolicy, format func(time.Duration) string) string {
	var parts []string
	if p.GetMaxAttempts() > 1 {
		first, longest := p.InitialBackoff.AsDuration(), p.MaxBackoff.AsDuration()
		backoff := "backoff " + format(min(first, longest))
		if longest > first && first > 0 {
			backoff += " to " + format(longest)
		}
		parts = append(parts, backoff)
	}
	if p.GetTimeout() != nil {
		parts = append(parts, "timeout "+format(p.Timeout.AsDuration()))
	}
	return strings.Join(parts, ", ")
}

// EntryError returns the error of a journal entry, after its type if it has one.
func EntryError(entry *v1.JournalEntry) string {
	if entry.ErrorType == "" || entry.Error == "" {
		return entry.ErrorType + entry.Error
	}
	return entry.ErrorType + ": " + entry.Error
}

// EntryDetail says what a wait is for or what ended it, who sent a signal, which calls a cancellation interrupted, or that a step timed
// out or failed before its last attempt. It is empty for other journal entries.
func EntryDetail(entry *v1.JournalEntry) string {
	switch {
	case entry.ReceivedSignal != "":
		return "received signal " + jobtitle.Line(entry.ReceivedSignal)
	case entry.FinishedChild != "":
		return "child " + jobtitle.Line(entry.FinishedChild) + " ended first"
	case entry.Kind == v1.JournalKind_JOURNAL_KIND_WAIT:
		return "for " + strings.Join(append(named("signal", entry.Signals), named("child", entry.Children)...), " or ")
	case len(entry.Interrupted) > maxListedNames:
		listed := jobtitle.Line(strings.Join(entry.Interrupted[:maxListedNames], ", "))
		return fmt.Sprintf("interrupted %s and %d more", listed, len(entry.Interrupted)-maxListedNames)
	case len(entry.Interrupted) > 0:
		return "interrupted " + jobtitle.Line(strings.Join(entry.Interrupted, ", "))
	case entry.SentBy != "":
		return "sent by " + jobtitle.Line(entry.SentBy)
	case entry.TimedOut:
		return fmt.Sprintf("attempt %d timed out", entry.Failures)
	case entry.State == v1.JournalState_JOURNAL_STATE_FAILED && entry.Failures < entry.Policy.GetMaxAttempts():
		return "not retryable"
	}
	return ""
}

// named returns one phrase such as "signal a or b", or none if there are no names.
func named(noun string, names []string) []string {
	if len(names) == 0 {
		return nil
	}
	text := noun + " " + strings.Join(names[:min(len(names), maxListedNames)], " or ")
	if len(names) > maxListedNames {
		text += " or another"
	}
	return []string{jobtitle.Line(text)}
}
