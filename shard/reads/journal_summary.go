package reads

import (
	"cmp"
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// maxSummarizedJournals limits the journals that a Situation reads, because each may have several megabytes.
	maxSummarizedJournals = 5
	// MaxInspectedChildren limits how many failed children of an execution are looked up.
	MaxInspectedChildren = 10
)

// JournalSummary has the entries of a journal that may need an operator's attention.
type JournalSummary struct {
	// FailedChildren is set only for a dead letter.
	FailedChildren []FailedChild
	// UnreceivedSignals names the signals that no wait has received.
	UnreceivedSignals []string
	// Pending has the entries that have not finished, except those that a cancellation has interrupted.
	Pending []*storagev1.JournalEntry
	// Interrupted names the calls that a cancellation has interrupted, except those that the handler has completed since.
	Interrupted []string
	// FailedSteps has the functions whose failure is recorded.
	FailedSteps []*storagev1.JournalEntry
	// LastOutcome is the highest finish order of an entry other than a signal.
	LastOutcome uint32
}

// FailedChild is a child whose recorded outcome is a failure or a cancellation.
type FailedChild struct {
	Name string
	// Current is its execution, or nil if that is gone or was not looked up.
	Current *storagev1.Execution
	// CanReportAgain means that a requeue of the child undoes its failure.
	CanReportAgain bool
}

func (s *Situation) readJournals(r rows.Reader) {
	s.Journals = map[*storagev1.Execution]JournalSummary{}
	s.CanReportAgain = map[*storagev1.Execution]bool{}
	for _, e := range slices.Concat(s.Finished, s.Pending) {
		s.CanReportAgain[e] = query.CanReportAgain(r, e)
		if e.HasJournal && len(s.Journals) < maxSummarizedJournals {
			s.Journals[e] = summarizeJournal(r, e)
		}
	}
}

func summarizeJournal(r rows.Reader, e *storagev1.Execution) (s JournalSummary) {
	received, entries := map[string]bool{}, readWithoutValues(r, e)
	for _, entry := range entries {
		hasFailed := entry.State == storagev1.JournalState_JOURNAL_STATE_FAILED || entry.State == storagev1.JournalState_JOURNAL_STATE_CANCELLED
		if entry.Kind == storagev1.JournalKind_JOURNAL_KIND_SIGNAL {
			s.UnreceivedSignals = append(s.UnreceivedSignals, entry.Name)
			continue
		}
		s.LastOutcome = max(s.LastOutcome, entry.FinishOrder)
		switch {
		case entry.State == storagev1.JournalState_JOURNAL_STATE_PENDING:
			s.Pending = append(s.Pending, entry)
		case hasFailed && entry.Kind == storagev1.JournalKind_JOURNAL_KIND_RUN:
			s.FailedSteps = append(s.FailedSteps, entry)
		case entry.ReceivedSignal != "":
			received[entry.ReceivedSignal] = true
		case hasFailed && e.State == storagev1.ExecutionState_EXECUTION_STATE_DEAD:
			var child query.OneShot
			if len(s.FailedChildren) < MaxInspectedChildren {
				child, _ = query.FindOneShot(r, e.Tenant, entry.ChildJobId)
			}
			s.FailedChildren = append(s.FailedChildren, FailedChild{
				Name: entry.Name, Current: child.Execution, CanReportAgain: query.CanReportAgain(r, child.Execution),
			})
		}
	}
	s.UnreceivedSignals = slices.DeleteFunc(s.UnreceivedSignals, func(name string) bool { return received[name] })
	if i := slices.IndexFunc(entries, isCancellation); i >= 0 {
		s.applyCancellation(entries[i], entries)
	}
	return s
}

// readWithoutValues is query.ReadJournal without the values, which can take megabytes.
func readWithoutValues(r rows.Reader, e *storagev1.Execution) (entries []*storagev1.JournalEntry) {
	query.ScanJournal(r, e, func(entry *storagev1.JournalEntry) {
		entry.Value = nil
		entries = append(entries, copyEntry(entry))
	})
	slices.SortFunc(entries, func(a, b *storagev1.JournalEntry) int { return cmp.Compare(a.Position, b.Position) })
	return entries
}

func isCancellation(entry *storagev1.JournalEntry) bool {
	return entry.Kind == storagev1.JournalKind_JOURNAL_KIND_CANCELLATION
}

func (s *JournalSummary) applyCancellation(cancellation *storagev1.JournalEntry, entries []*storagev1.JournalEntry) {
	isInterrupted := map[string]bool{}
	for _, name := range cancellation.Interrupted {
		isInterrupted[name] = true
	}
	s.Pending = slices.DeleteFunc(s.Pending, func(entry *storagev1.JournalEntry) bool {
		mayContinue := entry.Kind == storagev1.JournalKind_JOURNAL_KIND_RUN && !isInterrupted[entry.Name]
		return entry.Position < cancellation.FinishOrder && !mayContinue
	})
	for _, entry := range entries {
		completedAt := entry.FinishOrder
		if entry.ChildJobId != "" { // a child that was started earlier ends by being cancelled
			completedAt = entry.Position
		}
		if entry.Kind != storagev1.JournalKind_JOURNAL_KIND_SIGNAL && completedAt > cancellation.FinishOrder {
			delete(isInterrupted, entry.Name)
		}
	}
	s.Interrupted = slices.Sorted(maps.Keys(isInterrupted))
}
