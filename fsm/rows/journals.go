package rows

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// IsPendingEntry reports whether a journal entry, which may be nil, has yet to finish.
func IsPendingEntry(entry *storagev1.JournalEntry) bool {
	return entry.GetState() == storagev1.JournalState_JOURNAL_STATE_PENDING
}

// IsPendingChild reports whether a journal entry, which may be nil, waits for the outcome of a child.
func IsPendingChild(entry *storagev1.JournalEntry) bool {
	return IsPendingEntry(entry) && entry.Kind == storagev1.JournalKind_JOURNAL_KIND_CHILD
}

// IsPendingRun reports whether a journal entry, which may be nil, is a function that has failed and will be retried.
func IsPendingRun(entry *storagev1.JournalEntry) bool {
	return IsPendingEntry(entry) && entry.Kind == storagev1.JournalKind_JOURNAL_KIND_RUN
}

// IsPendingWait reports whether a journal entry, which may be nil, is a sleep or a wait that has yet to finish.
func IsPendingWait(entry *storagev1.JournalEntry) bool {
	return IsPendingEntry(entry) && !IsPendingChild(entry) && !IsPendingRun(entry)
}

// JournalBytes returns how much of bound.MaxJournalBytes an entry uses.
func JournalBytes(entry *storagev1.JournalEntry) uint64 {
	n := len(entry.Value)
	if entry.Kind == storagev1.JournalKind_JOURNAL_KIND_RUN {
		n += len(entry.Error) + len(entry.ErrorType)
	}
	for _, name := range slices.Concat(entry.Signals, entry.Children, entry.Interrupted) {
		n += len(name)
	}
	return uint64(n)
}

// CountEntry adds an entry to an index that is being derived.
func CountEntry(index *storagev1.JournalIndex, entry *storagev1.JournalEntry) {
	index.Entries++
	index.Bytes += JournalBytes(entry)
	index.LastPosition = max(index.LastPosition, entry.Position, entry.FinishOrder)
	if IsPendingChild(entry) {
		index.PendingChildren++
	}
	if entry.Kind == storagev1.JournalKind_JOURNAL_KIND_CANCELLATION {
		index.CancelledAt = entry.FinishOrder
	}
}

// ScanJournal calls fn with a copy of each entry of the journal at index, in key order, until it returns false.
func ScanJournal(r Reader, index []byte, fn func(*storagev1.JournalEntry) bool) {
	ScanJournalFrom(r, index, "", fn)
}

// ScanJournalFrom is ScanJournal, starting at an entry that a handler has named. Signals come last.
func ScanJournalFrom(r Reader, index []byte, name string, fn func(*storagev1.JournalEntry) bool) {
	r.Scan(keys.JournalEntry(index, name), keys.PrefixEnd(index), func(key, value []byte) bool {
		entry := &storagev1.JournalEntry{}
		MustDecode(key, value, entry.UnmarshalVT)
		return fn(entry)
	})
}

// ParentJournal returns the identity of a child's parent and the key of its journal. If the link is damaged, no journal has that key.
func ParentJournal(p *storagev1.Parent) (id keys.Identity, index []byte) {
	id, _ = keys.ParseExecutionID(p.ExecutionId)
	return id, keys.JournalOf(id, p.OneShot)
}

// KeyScope returns what the idempotency keys of e's durable steps derive from instead of its id, or "".
func KeyScope(e *storagev1.Execution) string {
	if e.RunKeyScope != "" {
		return e.RunKeyScope + "~" + e.Discriminator
	}
	return e.Parent.GetKeyScope()
}

// IsSuspendedRow reports whether an encoded execution has a suspension.
func IsSuspendedRow(value []byte) bool {
	const executionSuspension = 74
	suspension, _ := FieldBytes(value, executionSuspension)
	return len(suspension) > 0
}
