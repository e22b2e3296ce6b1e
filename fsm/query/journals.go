package query

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/journals"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// ReadJournal returns the entries of e's journal in the order in which they were added.
func ReadJournal(r rows.Reader, e *storagev1.Execution) (entries []*storagev1.JournalEntry) {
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
func ScanJournal(r rows.Reader, e *storagev1.Execution, fn func(*storagev1.JournalEntry)) {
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

// JournalLength returns how many entries e's journal should have, or -1 if its index is lost.
func JournalLength(r rows.Reader, e *storagev1.Execution) int {
	if !e.HasJournal {
		return 0
	}
	if index := rows.Get[storagev1.JournalIndex](r, keys.Journal(e)); index != nil {
		return int(index.Entries)
	}
	return -1
}

// ReadAwaitedEntries returns the state at nowMS of e's journal, and of its entries with the given distinct names.
func ReadAwaitedEntries(r rows.Reader, e *storagev1.Execution, names []string, nowMS int64) journals.Awaited {
	return journals.ViewOf(r, e).Await(e, names, nowMS)
}

// JournalWatchIDs returns the two numbers by which Effects.Journals may refer to an execution's journal, depending on its kind of job.
func JournalWatchIDs(id keys.Identity) []uint64 {
	return []uint64{keys.JournalWatchID(keys.JournalOf(id, true)), keys.JournalWatchID(keys.JournalOf(id, false))}
}

// CanReportAgain reports whether the failure of the child e, which may be nil, is undone in its parent's journal if it is requeued.
func CanReportAgain(r rows.Reader, e *storagev1.Execution) bool {
	if !e.GetParent().GetReported() {
		return false
	}
	_, key := rows.ParentJournal(e.Parent)
	v := journals.View{JournalIndex: rows.Get[storagev1.JournalIndex](r, key), Key: key, Rows: r}
	return v.JournalIndex != nil && v.RevocableFailure(e.Parent.Name).GetChildJobId() == e.JobId
}
