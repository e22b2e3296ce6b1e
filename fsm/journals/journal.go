package journals

import (
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const done = storagev1.JournalState_JOURNAL_STATE_DONE

// Journal is one journal during one operation. Entries are written at once, and the index by Save. Only one Journal may be in use for
// a key, so save it before ending an execution.
type Journal struct {
	View
	tx *txn.Tx
}

// Save writes the index.
func (j *Journal) Save() { j.tx.Put(j.Key, j.JournalIndex) }

// CheckEntry returns an error if a new entry would exceed a limit.
func (j *Journal) CheckEntry(entry *storagev1.JournalEntry) error {
	if j.Entries >= bound.MaxJournalEntries {
		return fmt.Errorf("%q does not fit into the journal, which has reached its limit of %d entries", entry.Name, bound.MaxJournalEntries)
	}
	return j.CheckBytes(entry.Name, rows.JournalBytes(entry))
}

// CheckBytes returns an error if the journal cannot grow by size. The text is stored, so changing it needs a new level.
func (j *Journal) CheckBytes(name string, size uint64) error {
	if size > 0 && j.Bytes+size > bound.MaxJournalBytes { // the margin may be in use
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
	j.noteEffect(entry)
	if rows.IsPendingChild(entry) {
		j.PendingChildren++
	}
	if !rows.IsPendingEntry(entry) {
		entry.FinishOrder, entry.FinishedMs = entry.Position, entry.CreatedMs
	}
	j.tx.Put(keys.OfJournalEntry(j.Key, entry), entry)
	switch entry.Kind {
	case storagev1.JournalKind_JOURNAL_KIND_CANCELLATION:
		j.CancelledAt = entry.Position
		notify(j.tx, j.Key)
	case storagev1.JournalKind_JOURNAL_KIND_SIGNAL:
		notify(j.tx, j.Key)
	}
}

// Finish stores the outcome of an entry that was pending. CheckBytes has accepted its value.
func (j *Journal) Finish(entry *storagev1.JournalEntry) {
	j.Bytes += uint64(len(entry.Value))
	j.LastPosition++
	entry.FinishOrder, entry.FinishedMs = j.LastPosition, j.tx.Stamp
	if entry.Kind == storagev1.JournalKind_JOURNAL_KIND_CHILD {
		j.PendingChildren--
		j.Contested = slices.DeleteFunc(j.Contested, func(position uint32) bool { return position == entry.Position })
	}
	j.tx.Put(keys.JournalEntry(j.Key, entry.Name), entry)
	notify(j.tx, j.Key)
}

// CheckRun is CheckEntry for the outcome of a function, which replaces old unless that is nil. hadRoom allows the journal's margins.
func (j *Journal) CheckRun(old, entry *storagev1.JournalEntry, hadRoom bool) error {
	size := rows.JournalBytes(entry)
	if old != nil {
		size -= min(size, rows.JournalBytes(old))
	}
	hasEntryMargin := old != nil || j.Entries < bound.MaxJournalEntries+bound.JournalMarginEntries
	switch {
	case hadRoom && hasEntryMargin && j.Bytes+size <= bound.MaxJournalBytes+bound.JournalMarginBytes:
		return nil
	case old == nil:
		return j.CheckEntry(entry)
	}
	return j.CheckBytes(entry.Name, size)
}

// ReplaceRun stores the outcome of a further call of a pending function. CheckRun has accepted it.
func (j *Journal) ReplaceRun(old, entry *storagev1.JournalEntry) {
	j.Bytes += rows.JournalBytes(entry) - uint64(len(entry.Value)) - rows.JournalBytes(old) // Finish adds the value
	if rows.IsPendingEntry(entry) {
		j.tx.Put(keys.JournalEntry(j.Key, entry.Name), entry)
	} else {
		j.Finish(entry)
	}
}

func (j *Journal) remove(entry *storagev1.JournalEntry) {
	j.Entries--
	j.Bytes -= rows.JournalBytes(entry)
	if rows.IsPendingChild(entry) {
		j.PendingChildren--
	}
	if entry.Kind == storagev1.JournalKind_JOURNAL_KIND_CANCELLATION {
		j.CancelledAt = 0
	}
	j.tx.Delete(keys.OfJournalEntry(j.Key, entry))
}

// Resolve gives a pending sleep or wait its outcome, if it has one by now, and reports whether it did. It stores nothing.
func (j *Journal) Resolve(entry *storagev1.JournalEntry) bool {
	_, hasEnded := j.resolveAt(entry, j.tx.Stamp)
	return hasEnded
}

// notify wakes the calls that wait for a change to the journal at key.
func notify(tx *txn.Tx, key []byte) {
	id, list := keys.JournalWatchID(key), tx.Effects.Journals
	if len(list) == 0 || list[len(list)-1] != id {
		tx.Effects.Journals = append(list, id)
	}
}
