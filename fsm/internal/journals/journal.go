package journals

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const done = storagev1.JournalState_JOURNAL_STATE_DONE

// Journal is one journal during one operation. Entries are written at once, and the index by Save. Only one Journal may be in use for
// a key, so save it before ending an execution.
type Journal struct {
	*storagev1.JournalIndex
	// Key is that of the index.
	Key []byte
	tx  *txn.Tx
}

// Save writes the index.
func (j *Journal) Save() { j.tx.Put(j.Key, j.JournalIndex) }

// Entry returns the entry that a handler has named, or nil.
func (j *Journal) Entry(name string) *storagev1.JournalEntry {
	return j.read(keys.JournalEntry(j.Key, name))
}

// Signal returns a signal, or nil.
func (j *Journal) Signal(name string) *storagev1.JournalEntry {
	return j.read(keys.JournalSignal(j.Key, name))
}

// read does not copy the entry's value, which may be large and is often not needed.
func (j *Journal) read(key []byte) *storagev1.JournalEntry {
	if j.Entries == 0 {
		return nil
	}
	value, ok := j.tx.Get(key)
	if !ok {
		return nil
	}
	entry := &storagev1.JournalEntry{}
	rows.MustDecode(key, value, entry.UnmarshalVTUnsafe)
	return entry
}

// CheckEntry returns an error if a new entry would exceed a limit.
func (j *Journal) CheckEntry(entry *storagev1.JournalEntry) error {
	if j.Entries >= bound.MaxJournalEntries {
		return fmt.Errorf("%q does not fit into the journal, which has reached its limit of %d entries", entry.Name, bound.MaxJournalEntries)
	}
	return j.CheckBytes(entry.Name, rows.JournalBytes(entry))
}

// CheckBytes returns an error if the journal cannot grow by size. The text is stored, so changing it needs a new level.
func (j *Journal) CheckBytes(name string, size uint64) error {
	if j.Bytes+size > bound.MaxJournalBytes {
		return fmt.Errorf("the %d bytes of \"%s\" do not fit into the journal, which has %d of at most %d", size, name, j.Bytes, bound.MaxJournalBytes)
	}
	return nil
}

// Add stores a new entry, which CheckEntry has accepted.
func (j *Journal) Add(entry *storagev1.JournalEntry) {
	j.Entries++
	j.Bytes += rows.JournalBytes(entry)
	j.LastPosition++
	entry.Position, entry.CreatedMs = j.LastPosition, j.tx.Stamp
	if rows.IsPendingChild(entry) {
		j.PendingChildren++
	}
	if !rows.IsPendingEntry(entry) {
		entry.FinishOrder, entry.FinishedMs = entry.Position, entry.CreatedMs
	}
	j.tx.Put(keys.OfJournalEntry(j.Key, entry), entry)
}

// Finish stores the outcome of an entry that was pending. CheckBytes has accepted its value.
func (j *Journal) Finish(entry *storagev1.JournalEntry) {
	j.Bytes += uint64(len(entry.Value))
	j.LastPosition++
	entry.FinishOrder, entry.FinishedMs = j.LastPosition, j.tx.Stamp
	if entry.Kind == storagev1.JournalKind_JOURNAL_KIND_CHILD {
		j.PendingChildren--
	}
	j.tx.Put(keys.JournalEntry(j.Key, entry.Name), entry)
}

func (j *Journal) remove(entry *storagev1.JournalEntry) {
	j.Entries--
	j.Bytes -= rows.JournalBytes(entry)
	if rows.IsPendingChild(entry) {
		j.PendingChildren--
	}
	j.tx.Delete(keys.OfJournalEntry(j.Key, entry))
}

// Resolve gives a pending sleep or wait its outcome, if it has one by now, and reports whether it did. It stores nothing.
//
// The outcome does not depend on when the handler returns for it, because only the sources that preceded the deadline count.
func (j *Journal) Resolve(entry *storagev1.JournalEntry) bool {
	switch first := j.firstSource(entry); {
	case first.GetKind() == storagev1.JournalKind_JOURNAL_KIND_SIGNAL:
		entry.State, entry.ReceivedSignal, entry.Value = done, first.Name, first.Value
	case first != nil:
		entry.State, entry.FinishedChild = done, first.Name
	case entry.DeadlineMs == 0 || j.tx.Stamp < entry.DeadlineMs:
		return false
	case entry.Kind == storagev1.JournalKind_JOURNAL_KIND_SLEEP:
		entry.State = done
	default:
		entry.State = storagev1.JournalState_JOURNAL_STATE_TIMED_OUT
	}
	return true
}

// firstSource returns the signal or child that ends a wait, or nil. The wait need not have been added yet.
func (j *Journal) firstSource(wait *storagev1.JournalEntry) (first *storagev1.JournalEntry) {
	consider := func(source *storagev1.JournalEntry) {
		if source == nil || rows.IsPendingEntry(source) {
			return
		}
		isInTime := wait.Position == 0 || wait.DeadlineMs == 0 || source.FinishedMs < wait.DeadlineMs
		if isInTime && (first == nil || source.FinishOrder < first.FinishOrder) {
			first = source
		}
	}
	for _, name := range wait.Signals {
		consider(j.Signal(name))
	}
	for _, name := range wait.Children {
		consider(j.Entry(name))
	}
	return first
}
