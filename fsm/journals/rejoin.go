package journals

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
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
	if v.Stopped {
		return nil
	}
	return v.uncompensatedFailure(name)
}

func (v View) uncompensatedFailure(name string) *storagev1.JournalEntry {
	entry, lastEffect := v.Entry(name), v.LastEffect
	if lastEffect == 0 { // it is unknown
		lastEffect = v.LastPosition
	}
	isFailedChild := entry.GetKind() == storagev1.JournalKind_JOURNAL_KIND_CHILD &&
		entry.State == storagev1.JournalState_JOURNAL_STATE_FAILED
	if !isFailedChild || v.CancelledAt != 0 || lastEffect > entry.FinishOrder {
		return nil
	}
	return entry
}

// NeedsDetach reports whether the dead letter e is a child that must not run again by default, because its parent may have compensated
// for its failure, has started another child in its place, or no longer wants its work. A restored child has not failed.
func NeedsDetach(r rows.Reader, e *storagev1.Execution) bool {
	if !e.Parent.GetReported() || e.Parent.Detached || e.Restored {
		return false
	}
	_, key := rows.ParentJournal(e.Parent)
	v := View{JournalIndex: rows.Get[storagev1.JournalIndex](r, key), Key: key, Rows: r}
	return v.JournalIndex == nil || v.Stopped && !v.Released || v.uncompensatedFailure(e.Parent.Name).GetChildJobId() != e.JobId
}

// canRejoin reports whether a child that was requeued during the current attempt could report again after it.
func (v View) canRejoin() bool {
	return slices.ContainsFunc(v.Rejoining, func(name string) bool { return v.RevocableFailure(name) != nil })
}

// Reopen makes the entry of a RevocableFailure pending again, and has the child report to it. The caller stores the child and saves j.
func (j *Journal) Reopen(entry *storagev1.JournalEntry, child *storagev1.Execution) {
	entry.State, entry.Error, entry.FinishOrder, entry.FinishedMs = storagev1.JournalState_JOURNAL_STATE_PENDING, "", 0, 0
	j.PendingChildren++
	j.tx.Put(keys.JournalEntry(j.Key, entry.Name), entry)
	child.Parent = child.Parent.CloneVT() // it may belong to the job
	child.Parent.Reported = false
}

// NoteRequeued remembers a requeued child whose entry cannot be reopened before the parent's next requeue. The caller saves j.
func (j *Journal) NoteRequeued(name string) {
	if len(j.RequeuedChildren) < bound.MaxRequeuedChildren && !slices.Contains(j.RequeuedChildren, name) {
		j.RequeuedChildren = append(j.RequeuedChildren, name)
	}
}

// CanNoteRejoining reports whether NoteRejoining has room for a name.
func (j *Journal) CanNoteRejoining(name string) bool {
	return len(j.Rejoining) < bound.MaxRequeuedChildren || slices.Contains(j.Rejoining, name)
}

// NoteRejoining remembers a requeued child of a leased parent, and asks the parent's worker to end the attempt. The caller saves j.
func (j *Journal) NoteRejoining(name string) {
	if !slices.Contains(j.Rejoining, name) {
		j.Rejoining = append(j.Rejoining, name)
	}
	notify(j.tx, j.Key)
}
