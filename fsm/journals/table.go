// Package journals stores the journals of executions: an index row, followed by one row for each entry. The rows stay in place while
// the execution moves. Package executions reports to it, and package durable applies the commands. A Table belongs to one fsm.Machine
// and is not safe for concurrent use.
//
// The end of an execution never changes its parent or its children, because the caller may hold copies of their rows. It queues a
// request, which package durable carries out after the entry's commands.
//
// The package is not stable: any release may change it.
package journals

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Table reads and writes journals. Its methods do nothing for an execution that has neither a journal nor a parent.
type Table struct {
	Tx     *txn.Tx
	Expiry *txn.Expiry

	requests Requests
}

// Requests is the work that the ends of executions have caused.
type Requests struct {
	// Resume has the parents whose awaited children have ended.
	Resume []keys.Identity
	// Cancel has the keys of the journals whose children must be cancelled.
	Cancel [][]byte
	// PassOn has the keys of the journals whose signals go to a successor.
	PassOn [][]byte
}

// TakeRequests returns the requests since the previous call, and whether there are any.
func (t *Table) TakeRequests() (r Requests, ok bool) {
	r, t.requests = t.requests, Requests{}
	return r, len(r.Resume)+len(r.Cancel)+len(r.PassOn) > 0
}

// TakeResumes is TakeRequests for the parents alone.
func (t *Table) TakeResumes() (parents []keys.Identity) {
	parents, t.requests.Resume = t.requests.Resume, nil
	return parents
}

// At returns the journal whose index is at key, or nil.
func (t *Table) At(key []byte) *Journal {
	if index := rows.Get[storagev1.JournalIndex](t.Tx, key); index != nil {
		return t.journal(key, index)
	}
	return nil
}

func (t *Table) journal(key []byte, index *storagev1.JournalIndex) *Journal {
	return &Journal{View: View{JournalIndex: index, Key: key, Rows: t.Tx}, tx: t.Tx}
}

// LeaseEnded wakes the calls with which e's worker waits for its journal.
func (t *Table) LeaseEnded(e *storagev1.Execution) {
	if e.HasJournal {
		notify(t.Tx, keys.Journal(e))
	}
}

// Of returns e's journal, or nil.
func (t *Table) Of(e *storagev1.Execution) *Journal {
	if !e.HasJournal {
		return nil
	}
	return t.At(keys.Journal(e))
}

// Open returns e's journal, or an empty one. A caller that saves it must store e with HasJournal.
func (t *Table) Open(e *storagev1.Execution) *Journal {
	j := t.Of(e)
	if j == nil && rows.IsStep(e) {
		// A run that starts again uses the ids of its earlier steps, whose journals may not have been removed yet.
		if j = t.At(keys.Journal(e)); j != nil {
			j.revive()
		}
	}
	if j == nil {
		return t.journal(keys.Journal(e), &storagev1.JournalIndex{})
	}
	return j
}

// Revive undoes the end of a cancelled execution that is going to run again.
func (t *Table) Revive(e *storagev1.Execution) {
	if j := t.Of(e); j != nil && j.Stopped {
		j.revive()
		j.Save()
	}
}

func (j *Journal) revive() {
	j.Stopped, j.Cancelling, j.CancelFrom, j.ExpiresMs, j.StagedFromMs = false, false, "", 0, 0
	j.Released = false
}

// IsLost reports whether Open has found no index for an execution that had one, because of damage or the deletion of its tenant.
// Adding an entry would then make a partial journal look complete.
func (j *Journal) IsLost(e *storagev1.Execution) bool { return e.HasJournal && j.LastPosition == 0 }

// Stop has those children of e cancelled that do not outlive it; see Journal.Abandons.
func (t *Table) Stop(e *storagev1.Execution) {
	if j := t.Of(e); j != nil {
		t.stop(j, e)
		j.Save()
	}
}

func (t *Table) stop(j *Journal, e *storagev1.Execution) {
	if !j.Stopped {
		hasFinished := e.State == storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED || e.Cleanup.GetFinished()
		j.Released = hasFinished && t.Tx.Meta.Level >= bound.SafeDefaultsLevel
		t.cancelChildren(j)
	}
	j.Stopped, j.Awaited, j.AwaitsAll = true, nil, false
}

// PassOnSignals has the signals of e, which has ended, copied to the job that replaces it, if there is one.
func (t *Table) PassOnSignals(e *storagev1.Execution) {
	if e.ReplacedBy == "" || t.Tx.Meta.Level < bound.RelativesLevel {
		return
	}
	if j := t.Of(e); j != nil {
		j.Successor, t.requests.PassOn = e.ReplacedBy, append(t.requests.PassOn, j.Key)
		j.Save()
	}
}

// IsOrphan reports whether e is a child that must be cancelled because its parent has ended or was cancelled.
func (t *Table) IsOrphan(e *storagev1.Execution) bool { return t.OrphanReason(e) != "" }

// OrphanReason returns the reason for cancelling e if it is an orphan, and otherwise "".
func (t *Table) OrphanReason(e *storagev1.Execution) string {
	if e.Parent == nil || e.Parent.Reported {
		return ""
	}
	_, key := rows.ParentJournal(e.Parent)
	j := t.At(key)
	if j == nil || (j.Stopped || j.CancelledAt != 0) && j.Abandons(j.Entry(e.Parent.Name), e.Parent) {
		return j.OrphanReason()
	}
	return ""
}

// ReportToParent stores the outcome of a child, which has reached a final state. The caller writes e afterwards.
func (t *Table) ReportToParent(e *storagev1.Execution) {
	if e.Parent == nil || e.Parent.Reported {
		return
	}
	e.Parent = e.Parent.CloneVT() // it may belong to the job
	e.Parent.Reported = true
	parent, key := rows.ParentJournal(e.Parent)
	j := t.At(key)
	if j == nil {
		return
	}
	entry := j.Entry(e.Parent.Name)
	if !rows.IsPendingChild(entry) || entry.ChildJobId != e.JobId {
		return
	}
	e.Parent.Detached = j.Released && !j.Abandons(entry, e.Parent)
	j.finishRivals(entry.Position)
	j.describeOutcome(entry, e)
	j.Finish(entry)
	if i, isAwaited := slices.BinarySearch(j.Awaited, entry.Position); isAwaited {
		if j.Awaited = slices.Delete(j.Awaited, i, i+1); !j.AwaitsAll || len(j.Awaited) == 0 {
			j.Awaited, t.requests.Resume = nil, append(t.requests.Resume, parent)
		}
	}
	j.Save()
}

// describeOutcome copies the outcome of a child into its entry. The texts are stored, so changing one needs a new level.
func (j *Journal) describeOutcome(entry *storagev1.JournalEntry, child *storagev1.Execution) {
	entry.State = storagev1.JournalState_JOURNAL_STATE_FAILED
	switch child.State {
	case storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED:
		if err := j.CheckBytes(entry.Name, uint64(len(child.Result))); err != nil {
			entry.State, entry.Error = storagev1.JournalState_JOURNAL_STATE_TOO_LARGE, err.Error()
		} else {
			entry.State, entry.Value = done, child.Result
		}
	case storagev1.ExecutionState_EXECUTION_STATE_CANCELLED:
		entry.State, entry.Error = storagev1.JournalState_JOURNAL_STATE_CANCELLED, cmp.Or(child.Error, "cancelled")
	case storagev1.ExecutionState_EXECUTION_STATE_EXPIRED:
		entry.Error = "it did not start before its start deadline"
	case storagev1.ExecutionState_EXECUTION_STATE_SKIPPED:
		entry.Error = "it was skipped"
	default:
		entry.Error = child.Error
	}
}
