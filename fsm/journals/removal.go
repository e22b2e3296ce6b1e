package journals

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Removing an entry counts as searching rowWeight rows, and one more for every bytesPerUnit. That limits a log entry to 1,000 rows
// or 5 MB.
const rowWeight, bytesPerUnit = bound.MaxFindRows / bound.MaxBatch, 512

// ExpireAt stops the journal of e, which has ended or been purged, and schedules its removal.
func (t *Table) ExpireAt(e *storagev1.Execution, atMS int64) {
	if j := t.Of(e); j != nil {
		t.stop(j, e)
		t.expireAt(j, max(atMS, 1))
	}
}

func (t *Table) expireAt(j *Journal, atMS int64) {
	j.ExpiresMs = atMS
	j.Save()
	t.Expiry.Put(atMS, keys.ExpireJournal, keys.JournalRef(j.Key))
}

// Discard removes the early signals of a step that is withdrawn. That cannot wait for housekeeping, because a new step may get its id.
func (t *Table) Discard(e *storagev1.Execution) {
	if e.HasJournal {
		key := keys.Journal(e)
		t.Tx.DeleteRange(key, keys.PrefixEnd(key))
	}
}

// Defer leaves the rest of a journal's requests to housekeeping, after a delay. The children that it abandons cannot start meanwhile.
func (t *Table) Defer(key []byte, delayMS int64) {
	t.Expiry.Put(t.Tx.Stamp+delayMS, keys.ExpireJournal, keys.JournalRef(key))
}

// Sweep continues the deferred requests of the journal at key. If it expires at atMS and no child needs it, it removes a bounded number
// of entries, and with the last of them the index.
func (t *Table) Sweep(atMS int64, key []byte) {
	j := t.At(key)
	if j == nil {
		return
	}
	if j.Cancelling {
		t.requests.Cancel = append(t.requests.Cancel, key)
	}
	if j.Successor != "" && j.ExpiresMs > t.Tx.Stamp { // once entries are removed, it is unknown which signals were received
		t.requests.PassOn = append(t.requests.PassOn, key)
	}
	switch {
	case j.ExpiresMs != atMS:
	case j.Released && j.PendingChildren > 0: // without the index, they would count as orphans
		t.expireAt(j, t.Tx.Stamp+bound.DayMS)
	case !j.Cancelling && t.removeEntries(j):
		t.Tx.Delete(key)
	default:
		t.expireAt(j, atMS)
	}
}

// removeEntries uses the remaining budget of the log entry, and reports whether the journal is empty.
func (t *Table) removeEntries(j *Journal) (isEmpty bool) {
	var page []*storagev1.JournalEntry
	isEmpty = true
	rows.ScanJournal(t.Tx, j.Key, func(entry *storagev1.JournalEntry) bool {
		if isEmpty = len(page) == 0 || t.Tx.Searched < bound.MaxFindRows; isEmpty {
			t.Tx.Searched += rowWeight + entry.SizeVT()/bytesPerUnit
			page = append(page, entry)
		}
		return isEmpty
	})
	for _, entry := range page {
		j.remove(entry)
	}
	return isEmpty
}

// ForgetRefusal returns why Forget cannot be applied, or nil.
func (t *Table) ForgetRefusal(e *storagev1.Execution, names []string) *result.Refusal {
	if len(names) == 0 {
		return nil
	}
	j := t.Open(e)
	for _, name := range names {
		switch entry := j.Entry(name); {
		case rows.IsRun(e):
			return result.Refuse(result.FailedPrecondition, "a workflow run has no journal; repeat_steps gives a step an empty one")
		case entry == nil:
			return result.Refuse(result.FailedPrecondition, "its journal has no entry %q to forget; see 'carillon executions journal'", name)
		case rows.IsPendingChild(entry):
			return result.Refuse(result.FailedPrecondition, "its child %q has not ended; wait for job %q, or cancel it", name, entry.ChildJobId)
		}
	}
	return nil
}

// Forget removes entries from the journal of a dead letter, together with the signals that they received.
func (t *Table) Forget(e *storagev1.Execution, names []string) {
	j, hasChild := t.Open(e), false
	for _, name := range names {
		entry := j.Entry(name)
		if entry == nil { // it was named twice
			continue
		}
		j.remove(entry)
		hasChild = hasChild || entry.Kind == storagev1.JournalKind_JOURNAL_KIND_CHILD
		if signal := j.Signal(entry.ReceivedSignal); signal != nil {
			j.remove(signal)
		}
	}
	j.Generation++
	if hasChild && t.Tx.Meta.Level >= bound.RelativesLevel {
		j.ChildGeneration++
	}
	j.Save()
	e.ReceivedOrder = nil // the replay may differ before it gets that far
}

// ForgetFailedStep removes the entry of the function whose failure made e a dead letter, if there is one.
func (t *Table) ForgetFailedStep(e *storagev1.Execution) {
	if e.FailedStep == "" {
		return
	}
	j := t.Open(e)
	if entry := j.Entry(e.FailedStep); isFailedRun(entry) { // the requeue may have named it too
		j.remove(entry)
		j.Save()
	}
	e.FailedStep = ""
}

// NoteFailedStep stores in e the function whose failure has ended its attempt. It ignores a name that is not that of a failed function.
func (t *Table) NoteFailedStep(e *storagev1.Execution, name string) {
	e.FailedStep = ""
	if bound.IsJournalName(name) && isFailedRun(ViewOf(t.Tx, e).Entry(name)) {
		e.FailedStep = name
	}
}

func isFailedRun(entry *storagev1.JournalEntry) bool {
	return entry.GetKind() == storagev1.JournalKind_JOURNAL_KIND_RUN && entry.State == storagev1.JournalState_JOURNAL_STATE_FAILED
}
