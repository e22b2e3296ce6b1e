package journals

import (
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

// cancelChildren requests the cancellation of the pending children that Abandons selects. The caller saves j.
func (t *Table) cancelChildren(j *Journal) {
	if j.PendingChildren > 0 {
		j.Cancelling, j.CancelFrom = true, ""
		t.requests.Cancel = append(t.requests.Cancel, j.Key)
	}
}

// Abandons reports whether the child of an entry must be cancelled. Those that a cleanup starts run until the parent ends.
func (j *Journal) Abandons(entry *storagev1.JournalEntry) bool {
	return j.Stopped || entry.GetPosition() < j.CancelledAt
}

// OrphanReason returns the error of the children that j abandons. It is stored, so changing it needs a new level.
func (j *Journal) OrphanReason() string {
	if j == nil || j.Stopped {
		return "its parent has ended"
	}
	return "its parent was cancelled"
}
