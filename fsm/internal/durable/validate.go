package durable

import (
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// writeRefusal checks the fields of a write that need no state.
func writeRefusal(w *storagev1.JournalWrite) *result.Refusal {
	if len(w.Finish) > 0 {
		return finishRefusal(w)
	}
	if len(w.Interrupted) > 0 {
		return interruptionRefusal(w.Interrupted)
	}
	sources := slices.Concat(w.Signals, w.Children)
	switch isWait := w.Kind == storagev1.JournalKind_JOURNAL_KIND_WAIT; {
	case !bound.IsJournalName(w.Name), !bound.AreJournalNames(sources):
		return result.Invalid("name", "malformed")
	case kindOf(w) < storagev1.JournalKind_JOURNAL_KIND_RUN || kindOf(w) > storagev1.JournalKind_JOURNAL_KIND_CHILD:
		return result.Invalid("entry", "is not a kind that a handler can record")
	case len(w.Value) > bound.MaxResultBytes:
		return result.Invalid("run.result", "the result of %q has %d bytes; the limit is %d", w.Name, len(w.Value), bound.MaxResultBytes)
	case w.UntilMs != 0 && !bound.IsInstant(w.UntilMs), !bound.IsDuration(w.DelayMs):
		return result.Invalid(kindName(w.Kind), "out of range")
	case w.Kind == storagev1.JournalKind_JOURNAL_KIND_SLEEP && w.UntilMs == 0 && !w.HasDelay:
		return result.Invalid("sleep", "needs a duration or a time")
	case isWait != (len(sources) > 0), len(sources) > bound.MaxWaitSources:
		return result.Invalid("wait", "needs 1 to %d signals and children", bound.MaxWaitSources)
	case kindOf(w) == storagev1.JournalKind_JOURNAL_KIND_RUN:
		return callRefusal(w)
	case w.Kind == storagev1.JournalKind_JOURNAL_KIND_CHILD:
		return childRefusal(w.Child)
	}
	return nil
}

func finishRefusal(w *storagev1.JournalWrite) *result.Refusal {
	switch {
	case w.FinishRows > bound.MaxBatch, len(w.Finish) > int(w.FinishRows):
		return result.Invalid("names", "too many")
	case !bound.AreJournalNames(w.Finish), len(slices.Compact(slices.Sorted(slices.Values(w.Finish)))) < len(w.Finish):
		return result.Invalid("names", "malformed or repeated")
	}
	return nil
}

func interruptionRefusal(names []string) *result.Refusal {
	if len(names) > bound.MaxJournalEntries || !bound.AreJournalNames(names) {
		return result.Invalid("interruption.names", "malformed or too many")
	}
	return nil
}

func callRefusal(w *storagev1.JournalWrite) *result.Refusal {
	switch p, f := w.Policy, w.Failure; {
	case w.RunTimeUs < 0:
		return result.Invalid("run_time", "out of range")
	case p != nil && (p.MaxAttempts < 1 || p.MaxAttempts > bound.MaxStepAttempts):
		return result.Invalid("policy.max_attempts", "out of range")
	case p != nil && !(bound.IsDuration(p.InitialBackoffMs) && bound.IsDuration(p.MaxBackoffMs) && bound.IsDuration(p.TimeoutMs)):
		return result.Invalid("policy", "a duration is out of range")
	case f != nil && (p == nil || f.Attempt == 0):
		return result.Invalid("failure", "needs a policy and an attempt")
	case len(f.GetErrorType()) > bound.MaxStepErrorTypeBytes:
		return result.Invalid("failure.error_type", "more than %d bytes", bound.MaxStepErrorTypeBytes)
	}
	return nil
}

func childRefusal(c *storagev1.CreateJob) *result.Refusal {
	switch {
	case c == nil:
		return result.Invalid("child", "missing")
	case series.Recurs(c.Schedule):
		return result.Invalid("child.schedule", "a child must be a one-shot job")
	case spec.IsKeyed(c), c.Template.GetSequence() != nil:
		return result.Invalid("child", "a child cannot have a unique, debounce or sequence key")
	}
	return nil
}

func kindName(kind storagev1.JournalKind) string {
	return strings.ToLower(strings.TrimPrefix(kind.String(), "JOURNAL_KIND_"))
}
