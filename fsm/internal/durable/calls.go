package durable

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/journals"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// kindOf returns the kind of the entry that a write is for.
func kindOf(w *storagev1.JournalWrite) storagev1.JournalKind {
	if w.Failure != nil {
		return storagev1.JournalKind_JOURNAL_KIND_RUN
	}
	return w.Kind
}

// isFurtherCall reports whether w has the outcome of a call that a stored entry lacks.
func isFurtherCall(entry *storagev1.JournalEntry, w *storagev1.JournalWrite) bool {
	return rows.IsPendingRun(entry) && (w.Failure == nil || w.Failure.Attempt > entry.Failures)
}

// recordCall stores the result or the failure of a call of a function. old is the function's pending entry, or nil for its first call.
func (rc *Recorder) recordCall(
	e *storagev1.Execution, j *journals.Journal, old *storagev1.JournalEntry, w *storagev1.JournalWrite,
) result.Item {
	entry := old.CloneVT()
	if old == nil {
		entry = &storagev1.JournalEntry{Name: w.Name, Kind: storagev1.JournalKind_JOURNAL_KIND_RUN, Attempt: e.Attempt}
		entry.RecordsFailures = w.RecordsFailures
	}
	entry.RunTimeUs, entry.DeadlineMs = w.RunTimeUs, 0
	if w.Policy != nil {
		entry.Policy = w.Policy
	}
	switch {
	case w.Failure == nil:
		entry.State, entry.Value = storagev1.JournalState_JOURNAL_STATE_DONE, w.Value
	case w.Failure.Attempt != entry.Failures+1:
		return result.Item{Refusal: result.Invalid("failure.attempt", "is %d, but %q has %d recorded failures, so it must be %d",
			w.Failure.Attempt, w.Name, entry.Failures, entry.Failures+1)}
	default:
		describeFailure(entry, w, rc.Tx.Stamp)
	}
	if err := j.CheckRun(old, entry, w.HadRoom); err != nil {
		return result.Item{Refusal: result.Invalid("name", "%v", err)}
	}
	if old == nil {
		j.Add(entry)
		rc.Tx.Meta.JournalEntriesTotal++
	} else {
		j.ReplaceRun(old, entry)
	}
	if w.Failure != nil {
		rc.Tx.Meta.StepFailuresTotal++
	}
	rc.saveProgress(e, j)
	entry.Value = nil // the worker has it
	return result.Item{Entry: entry}
}

// describeFailure copies a failure into its entry, and decides whether and when the function is called again.
func describeFailure(entry *storagev1.JournalEntry, w *storagev1.JournalWrite, nowMS int64) {
	f := w.Failure
	entry.Failures, entry.Error, entry.ErrorType, entry.TimedOut = f.Attempt, bound.Clip(f.Error), f.ErrorType, f.TimedOut
	if f.NonRetryable || f.Attempt >= w.Policy.MaxAttempts {
		entry.State, entry.Value = storagev1.JournalState_JOURNAL_STATE_FAILED, w.Value
		return
	}
	delayMS := w.DelayMs
	if !w.HasDelay {
		delayMS = backoffMS(w.Policy, f.Attempt)
	}
	entry.State, entry.DeadlineMs = storagev1.JournalState_JOURNAL_STATE_PENDING, nowMS+delayMS
}

// backoffMS returns the delay after the given number of failures.
func backoffMS(p *storagev1.StepPolicy, failures uint32) int64 {
	delay := p.InitialBackoffMs
	for ; failures > 1 && delay > 0 && delay < p.MaxBackoffMs; failures-- {
		delay *= 2
	}
	return min(delay, p.MaxBackoffMs)
}
