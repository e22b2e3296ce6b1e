package fsm

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/journals"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/query"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// MaxJournalNameBytes limits the name of a journal entry.
	MaxJournalNameBytes = bound.MaxJournalNameBytes
	// MaxWaitSources limits the signals and children of one wait.
	MaxWaitSources = bound.MaxWaitSources
	// CountedSuspended makes CountByQueue count the suspended executions, which CountedRetrying leaves out.
	CountedSuspended = query.CountedSuspended
)

// ReadJournal returns the entries of e's journal in the order in which they were added.
func ReadJournal(r Reader, e *storagev1.Execution) (entries []*storagev1.JournalEntry) {
	if !e.HasJournal {
		return nil
	}
	rows.ScanJournal(r, keys.Journal(e), func(entry *storagev1.JournalEntry) bool {
		entries = append(entries, entry)
		return true
	})
	slices.SortFunc(entries, func(a, b *storagev1.JournalEntry) int { return cmp.Compare(a.Position, b.Position) })
	return entries
}

// ScanJournal calls fn for the entries of e's journal, in no particular order. An entry shares memory with its row, so it is valid only
// during the call.
func ScanJournal(r Reader, e *storagev1.Execution, fn func(*storagev1.JournalEntry)) {
	if !e.HasJournal {
		return
	}
	index := keys.Journal(e)
	r.Scan(keys.JournalEntry(index, ""), keys.PrefixEnd(index), func(key, value []byte) bool {
		entry := &storagev1.JournalEntry{}
		rows.MustDecode(key, value, entry.UnmarshalVTUnsafe)
		fn(entry)
		return true
	})
}

// ScanParents calls fn for each execution of a job that has unfinished children, until fn returns false. An empty jobID means all of the
// tenant's jobs. queues are those of the execution's unfinished descendants and their steps. find looks the execution up, and returns nil
// if it is gone.
func ScanParents(r Reader, tenant, jobID string, fn func(queues []string, find func() *storagev1.Execution) bool) {
	query.ScanParents(r, tenant, jobID, fn)
}

// JournalLength returns how many entries e's journal should have, or -1 if its index is lost.
func JournalLength(r Reader, e *storagev1.Execution) int {
	if !e.HasJournal {
		return 0
	}
	if index := rows.Get[storagev1.JournalIndex](r, keys.Journal(e)); index != nil {
		return int(index.Entries)
	}
	return -1
}

// AwaitedEntries is the state of some entries of a journal, and of the journal itself.
type AwaitedEntries = journals.Awaited

// ReadAwaitedEntries returns the state at nowMS of e's journal, and of its entries with the given distinct names.
func ReadAwaitedEntries(r Reader, e *storagev1.Execution, names []string, nowMS int64) AwaitedEntries {
	return journals.ViewOf(r, e).Await(e, names, nowMS)
}

// JournalWatchIDs returns the two numbers by which Effects.Journals may refer to an execution's journal, depending on its kind of job.
func JournalWatchIDs(id Identity) []uint64 {
	return []uint64{keys.JournalWatchID(keys.JournalOf(id, true)), keys.JournalWatchID(keys.JournalOf(id, false))}
}

// KeyScope returns what the idempotency keys of e's durable steps derive from instead of its id, or "".
func KeyScope(e *storagev1.Execution) string { return rows.KeyScope(e) }

// CanReportAgain reports whether the failure of the child e, which may be nil, is undone in its parent's journal if it is requeued.
func CanReportAgain(r Reader, e *storagev1.Execution) bool {
	if !e.GetParent().GetReported() {
		return false
	}
	_, key := rows.ParentJournal(e.Parent)
	v := journals.View{JournalIndex: rows.Get[storagev1.JournalIndex](r, key), Key: key, Rows: r}
	return v.JournalIndex != nil && v.RevocableFailure(e.Parent.Name).GetChildJobId() == e.JobId
}
