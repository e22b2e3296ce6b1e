package journals

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// noteEffect records the position of a new entry if it is a function or a child, either of which may compensate for a failure.
func (j *Journal) noteEffect(entry *storagev1.JournalEntry) {
	hasEffect := entry.Kind == storagev1.JournalKind_JOURNAL_KIND_RUN || entry.Kind == storagev1.JournalKind_JOURNAL_KIND_CHILD
	if hasEffect && j.tx.Meta.Level >= bound.RelativesLevel {
		j.LastEffect = entry.Position
	}
}

// RevocableFailure returns the entry of a child that has failed, provided that its parent can continue and has recorded no effect since.
// Otherwise it returns nil.
func (v View) RevocableFailure(name string) *storagev1.JournalEntry {
	entry, lastEffect := v.Entry(name), v.LastEffect
	if lastEffect == 0 { // it is unknown
		lastEffect = v.LastPosition
	}
	isFailedChild := entry.GetKind() == storagev1.JournalKind_JOURNAL_KIND_CHILD &&
		entry.State == storagev1.JournalState_JOURNAL_STATE_FAILED
	if !isFailedChild || v.Stopped || v.CancelledAt != 0 || lastEffect > entry.FinishOrder {
		return nil
	}
	return entry
}

// Reopen makes the entry of a RevocableFailure pending again, and has the child report to it. The caller stores the child and saves j.
func (j *Journal) Reopen(entry *storagev1.JournalEntry, child *storagev1.Execution) {
	entry.State, entry.Error, entry.FinishOrder, entry.FinishedMs = storagev1.JournalState_JOURNAL_STATE_PENDING, "", 0, 0
	j.PendingChildren++
	j.tx.Put(keys.JournalEntry(j.Key, entry.Name), entry)
	child.Parent = child.Parent.CloneVT() // it may belong to the job
	child.Parent.Reported = false
}

// NoteRequeued remembers a requeued child whose entry cannot be reopened now. The caller saves j.
func (j *Journal) NoteRequeued(name string) {
	if len(j.RequeuedChildren) < bound.MaxRequeuedChildren && !slices.Contains(j.RequeuedChildren, name) {
		j.RequeuedChildren = append(j.RequeuedChildren, name)
	}
}
