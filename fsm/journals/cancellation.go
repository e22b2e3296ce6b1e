package journals

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// AddCancellation adds the entry that notifies the handler of e's cleanup, whatever the journal's limits, and has the children that are
// pending now cancelled. The caller stores e with HasJournal.
func (t *Table) AddCancellation(e *storagev1.Execution) {
	j := t.Open(e)
	if j.CancelledAt == 0 { // a step can inherit the journal of an earlier one; see Open
		j.Add(&storagev1.JournalEntry{Kind: storagev1.JournalKind_JOURNAL_KIND_CANCELLATION, State: done, DeadlineMs: e.Cleanup.DeadlineMs})
		t.cancelChildren(j)
	}
	j.Save()
}

// Cancellation returns the entry of the kind CANCELLATION, or nil.
func (v View) Cancellation() *storagev1.JournalEntry {
	if v.CancelledAt == 0 {
		return nil
	}
	return v.Entry("")
}

// withoutInterrupted returns a copy of a cancellation, which may be nil, that is small enough for every response.
func withoutInterrupted(cancellation *storagev1.JournalEntry) *storagev1.JournalEntry {
	if cancellation != nil {
		cancellation.Interrupted = nil
	}
	return cancellation.CloneVT()
}

// Interrupt stores the names of the interrupted calls in a cancellation that has none, whatever the journal's limits. The entry gets a
// new finish order, because the handler receives it after the outcomes of the functions that were running. The children that the handler
// has started meanwhile are not part of its cleanup, so they are cancelled too. The caller saves j.
func (t *Table) Interrupt(j *Journal, cancellation *storagev1.JournalEntry, names []string) {
	cancellation.Interrupted = names
	j.Bytes += rows.JournalBytes(cancellation)
	j.Finish(cancellation)
	j.CancelledAt = cancellation.FinishOrder
	t.cancelChildren(j)
}

// cancelChildren requests the cancellation of the pending children that Abandons selects. The caller saves j.
func (t *Table) cancelChildren(j *Journal) {
	if j.PendingChildren > 0 {
		j.Cancelling, j.CancelFrom = true, ""
		t.requests.Cancel = append(t.requests.Cancel, j.Key)
	}
}

// Abandons reports whether the pending child of an entry must be cancelled. link is the child's. A cancellation spares the children that
// the cleanup starts, and the end of the handler spares those that have not lost a race.
func (j *Journal) Abandons(entry *storagev1.JournalEntry, link *storagev1.Parent) bool {
	_, isContested := slices.BinarySearch(j.Contested, entry.GetPosition())
	isSpared := j.Released && link.Outlives && !isContested
	return j.Stopped && !isSpared || entry.GetPosition() < j.CancelledAt
}

// OrphanReason returns the error of the children that j abandons. It is stored, so changing it needs a new level.
func (j *Journal) OrphanReason() string {
	if j == nil || j.Stopped {
		return "its parent has ended"
	}
	return "its parent was cancelled"
}
