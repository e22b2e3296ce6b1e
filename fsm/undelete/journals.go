package undelete

import (
	"bytes"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// An execution comes back with the journal that the shard still has, or else with the whole saved one.
//
// A deletion cancels children, or reports their cancellation to a parent that may have acted on it. Jobs are also restored in any
// order, or not at all. So the link between a parent and an unfinished child is never restored, and both are held for review.

const (
	reasonLargeJournal   = "an execution cannot be restored, because its journal is too large to copy and the cluster no longer has it"
	reasonJournalRemoval = "the journal of one of its executions is being removed"
	reasonOldJournal     = "durable steps and signals that were recorded after the recovery point are lost"
	reasonChildren       = "any unfinished children were cancelled; see 'carillon executions journal', " +
		"and requeue with --forget to start them again"
	// errorChildDeleted is stored in journals.
	errorChildDeleted = "its parent was deleted and restored; it may already have run"
)

func isAwaitedChild(e *storagev1.Execution) bool { return e.Parent != nil && !e.Parent.Reported }

func hasRelatives(x *storagev1.SavedExecution) bool {
	return isAwaitedChild(x.Execution) || x.JournalIndex.GetPendingChildren() > 0
}

func isBeingRemoved(index *storagev1.JournalIndex, clockMS int64) bool {
	return index.GetExpiresMs() != 0 && index.ExpiresMs <= clockMS
}

func hasWholeJournal(x *storagev1.SavedExecution) bool {
	return x.JournalIndex.GetLastPosition() > 0 && int(x.JournalIndex.Entries) == len(x.JournalEntries)
}

// hasValidEntries reports whether the saved entries have names and are in key order, which makes them distinct.
func (v validator) hasValidEntries(x *storagev1.SavedExecution) bool {
	var last []byte
	for _, entry := range x.JournalEntries {
		isCancellation := v.meta.Level >= joboption.CleanupTimeout.Level &&
			entry.GetKind() == storagev1.JournalKind_JOURNAL_KIND_CANCELLATION && entry.Name == ""
		if !isCancellation && !bound.IsJournalName(entry.GetName()) || bytes.Compare(last, keys.OfJournalEntry(nil, entry)) >= 0 {
			return false
		}
		last = keys.OfJournalEntry(nil, entry)
	}
	return true
}

// readJournal adds the journal of an execution, and stops once that cannot fit.
func (sv *saver) readJournal(x *storagev1.SavedExecution) {
	if !x.Execution.HasJournal {
		return
	}
	key, size := keys.Journal(x.Execution), 0
	if index := rows.Get[storagev1.JournalIndex](sv.r, key); !isBeingRemoved(index, sv.clockMS) {
		x.JournalIndex = index
		rows.ScanJournal(sv.r, key, func(entry *storagev1.JournalEntry) bool {
			x.JournalEntries, size = append(x.JournalEntries, entry), size+entry.SizeVT()
			return size <= maxBytes
		})
	}
}

// omitJournals removes the entries of the selected executions, and reports whether there were any. The indexes show what is missing.
func omitJournals(list []*storagev1.SavedExecution, selects func(*storagev1.Execution) bool) (omitted bool) {
	for _, x := range list {
		if len(x.JournalEntries) > 0 && selects(x.Execution) {
			x.JournalEntries, omitted = nil, true
		}
	}
	return omitted
}

func (p *plan) addReason(reason string) {
	if !strings.Contains(p.report.Reason, reason) {
		p.report.Reason = strings.TrimPrefix(p.report.Reason+"; "+reason, "; ")
	}
}

// planJournals makes sure that an execution and its steps cannot run without their journals. If one is missing, a one-shot job is
// refused, and another job comes back without that execution.
func (p *plan) planJournals(m *move) *storagev1.UndeleteResult {
	if m.action <= keep || m.saved.LateFencing != 0 {
		return nil
	}
	for _, x := range append([]*storagev1.SavedExecution{m.saved}, m.saved.Steps...) {
		e := x.Execution
		stored := rows.Get[storagev1.JournalIndex](p.Tx, keys.Journal(e))
		switch {
		case isBeingRemoved(stored, p.Tx.Meta.ClockMs):
			return outcome(busy, reasonJournalRemoval)
		case hasEnded(m.saved.Execution), e.State == succeeded:
			continue
		case stored != nil && stored.StagedFromMs == 0, !e.HasJournal:
		case hasWholeJournal(x), p.isStaged(x, stored):
			p.addReason(reasonOldJournal)
		case m.e.OneShot:
			return outcome(refused, reasonLargeJournal)
		default:
			m.action = drop
			p.addReason(reasonLargeJournal)
			return nil
		}
		if x.JournalIndex.GetPendingChildren() > 0 || m.action == hold && stored.GetEntries() > x.JournalIndex.GetEntries() {
			p.addReason(reasonChildren)
		}
	}
	return nil
}

// putJournal is putLogs for the journal. It also detaches e from its parent, and ends a suspension that a signal may have ended.
func (rs *Restorer) putJournal(p *plan, e *storagev1.Execution, saved *storagev1.SavedExecution, a action) {
	key := keys.Journal(e)
	index := rows.Get[storagev1.JournalIndex](rs.Tx, key)
	if index.GetStagedFromMs() != 0 && !p.isStaged(saved, index) {
		rs.discardStaged(key, index)
		index = nil
	}
	if index == nil && hasWholeJournal(saved) {
		index = copiedIndex(saved.JournalIndex)
		rs.copyEntries(key, index, saved.JournalEntries)
	}
	e.HasJournal = index != nil
	rs.Executions.Journals.Revive(e)
	if e.Parent != nil {
		e.Parent.Reported = true
	}
	isUnchanged := index != nil && index.LastPosition == saved.JournalIndex.GetLastPosition()
	if !isUnchanged && rs.Tx.Meta.Level >= bound.StepOutcomeLevel {
		e.FailedStep, e.ReceivedOrder = "", nil // later entries may have compensated for the failure
	}
	if s := e.Suspension; a != resume || e.State != retrying {
		e.Suspension = nil
	} else if s != nil && (!isUnchanged || s.Name == "" || s.Children > 0) {
		e.Suspension, e.State = nil, storagev1.ExecutionState_EXECUTION_STATE_READY
	}
}

// copiedIndex returns the index that a saved journal has before its entries are copied. A new generation keeps the ids of new children
// apart from those that were started after the recovery point, whose key scopes they share.
func copiedIndex(saved *storagev1.JournalIndex) *storagev1.JournalIndex {
	return &storagev1.JournalIndex{
		LastPosition: saved.LastPosition, Generation: saved.Generation + 1, LastEffect: saved.LastEffect,
		ChildGeneration: saved.ChildGeneration,
	}
}

// copyEntries stores saved entries, and their index at key.
func (rs *Restorer) copyEntries(key []byte, index *storagev1.JournalIndex, entries []*storagev1.JournalEntry) {
	for _, entry := range entries {
		if rows.IsPendingChild(entry) {
			entry.State, entry.Error = storagev1.JournalState_JOURNAL_STATE_CANCELLED, errorChildDeleted
			entry.FinishOrder, entry.FinishedMs = index.LastPosition+1, rs.Tx.Stamp
		}
		rows.CountEntry(index, entry)
		rs.Tx.Put(keys.OfJournalEntry(key, entry), entry)
	}
	rs.Tx.Put(key, index)
}
