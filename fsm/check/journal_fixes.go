package check

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// No fix removes or invents an entry of a journal. A lost entry remains a loss until its execution has been cancelled or purged.

// journalFix derives the index of a journal, given one of its rows, or resumes an execution.
func (d deriver) journalFix(key, value []byte) Fix {
	_, indexKey, ok := keys.ParseJournal(key)
	if !ok {
		return d.resumeFix(key, value)
	}
	j := readJournal(d.r, indexKey)
	if !j.needsIndex() {
		return Fix{}
	}
	return Fix{storagev1.RowAction_ROW_ACTION_JOURNAL_INDEX, func(w FixTarget) { w.Set(indexKey, rows.MustEncode(j.derived.MarshalVT())) }}
}

// resumeFix makes the timer of a suspended execution due. If the handler still has to wait, it suspends itself again.
func (d deriver) resumeFix(key, value []byte) Fix {
	e := rows.ExecutionIn(key, value)
	if e.GetSuspension() == nil {
		return Fix{}
	}
	id, j := keys.IdentityOf(e), readJournal(d.r, keys.Journal(e))
	if j.hasLostEntries || j.hasDamagedEntries || !bytes.Equal(key, d.indexedRetry(&id)) || !hasMissedResume(d.r, e, j.stored, d.meta.ClockMs) {
		return Fix{}
	}
	return Fix{storagev1.RowAction_ROW_ACTION_RETRY_TIMER, func(w FixTarget) {
		e.ReadyMs = w.StampMS()
		w.Delete(key)
		w.RestoreTimer(keys.ExecutionTimer(e.ReadyMs, keys.TimerRetry, &id), rows.EncodeNamed(e))
		w.Set(keys.OfExecution(keys.KindRetrying, &id), keys.AppendTime(nil, e.ReadyMs))
	}}
}

// journalDiscard handles the rows that an operator's discard must not simply remove. An index expires with all its entries, and a
// pending child fails, because its parent would otherwise start it again.
func (d deriver) journalDiscard(key, value []byte) Fix {
	_, indexKey, ok := keys.ParseJournal(key)
	if !ok {
		return Fix{}
	}
	switch index, entry := readJournalIndex(d.r, indexKey), decodeEntry(indexKey, key, value); {
	case index != nil && len(key) == len(indexKey):
		return Fix{storagev1.RowAction_ROW_ACTION_DISCARD, func(w FixTarget) {
			index.Stopped, index.Cancelling, index.ExpiresMs = true, index.PendingChildren > 0, d.meta.ClockMs
			w.Set(key, rows.MustEncode(index.MarshalVT()))
			w.PutExpiry(index.ExpiresMs, keys.ExpireJournal, keys.JournalRef(key))
		}}
	case rows.IsPendingChild(entry):
		return Fix{storagev1.RowAction_ROW_ACTION_DISCARD, func(w FixTarget) { // the next repair corrects the index and resumes the parent
			entry.State, entry.Error = storagev1.JournalState_JOURNAL_STATE_FAILED, "its outcome is lost"
			entry.FinishOrder, entry.FinishedMs = index.GetLastPosition()+1, w.StampMS()
			w.Set(key, rows.MustEncode(entry.MarshalVT()))
		}}
	}
	return Fix{}
}
