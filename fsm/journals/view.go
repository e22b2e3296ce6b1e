package journals

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// View reads one journal, in a log entry or in a snapshot.
type View struct {
	*storagev1.JournalIndex
	// Key is that of the index.
	Key  []byte
	Rows rows.Reader
}

// ViewOf returns e's journal, which is empty if e has none or its index is lost.
func ViewOf(r rows.Reader, e *storagev1.Execution) View {
	v := View{JournalIndex: &storagev1.JournalIndex{}, Key: keys.Journal(e), Rows: r}
	if e.HasJournal {
		v.JournalIndex = cmp.Or(rows.Get[storagev1.JournalIndex](r, v.Key), v.JournalIndex)
	}
	return v
}

// Entry returns the entry that a handler has named, or nil.
func (v View) Entry(name string) *storagev1.JournalEntry {
	return v.read(keys.JournalEntry(v.Key, name))
}

// Signal returns a signal, or nil.
func (v View) Signal(name string) *storagev1.JournalEntry {
	return v.read(keys.JournalSignal(v.Key, name))
}

// read does not copy the entry's value, which may be large and is often not needed.
func (v View) read(key []byte) *storagev1.JournalEntry {
	if v.Entries == 0 {
		return nil
	}
	value, ok := v.Rows.Get(key)
	if !ok {
		return nil
	}
	entry := &storagev1.JournalEntry{}
	rows.MustDecode(key, value, entry.UnmarshalVTUnsafe)
	return entry
}

// Status describes the journal of e at nowMS.
func (v View) Status(e *storagev1.Execution, nowMS int64) *storagev1.JournalStatus {
	return &storagev1.JournalStatus{
		LastOrder:    v.LastPosition,
		FreeEntries:  bound.MaxJournalEntries - min(v.Entries, bound.MaxJournalEntries),
		FreeBytes:    uint32(bound.MaxJournalBytes - min(v.Bytes, bound.MaxJournalBytes)),
		TimeMs:       nowMS,
		Cancellation: withoutInterrupted(v.Cancellation()),
		MustSuspend:  v.canRejoin() && !e.Template.GetAtMostOnce(), // that could not start again
	}
}

// event is what has ended a sleep or a wait.
type event struct {
	atMS int64
	// order is the finish order of a signal or a child, and 0 for a deadline, which precedes the other events of its millisecond.
	order uint32
}

// Ended returns those of the pending sleeps and waits that have ended by nowMS, in the order of their events, and the others. The former
// get their outcomes, which are not stored.
func (v View) Ended(pending []*storagev1.JournalEntry, nowMS int64) (ended, others []*storagev1.JournalEntry) {
	events := map[*storagev1.JournalEntry]event{}
	for _, entry := range pending {
		if ev, hasEnded := v.resolveAt(entry, nowMS); hasEnded {
			ended, events[entry] = append(ended, entry), ev
		} else {
			others = append(others, entry)
		}
	}
	slices.SortFunc(ended, func(a, b *storagev1.JournalEntry) int {
		x, y := events[a], events[b]
		return cmp.Or(cmp.Compare(x.atMS, y.atMS), cmp.Compare(x.order, y.order), cmp.Compare(a.Position, b.Position))
	})
	return ended, others
}

// resolveAt gives a pending sleep or wait its outcome, if it has one by nowMS.
//
// The outcome does not depend on when the handler returns for it, because only the sources that preceded the deadline count.
func (v View) resolveAt(entry *storagev1.JournalEntry, nowMS int64) (_ event, hasEnded bool) {
	if !rows.IsPendingWait(entry) {
		return event{}, false
	}
	first := v.firstSource(entry)
	switch {
	case first.GetKind() == storagev1.JournalKind_JOURNAL_KIND_SIGNAL:
		entry.State, entry.ReceivedSignal, entry.Value = done, first.Name, first.Value
	case first != nil:
		entry.State, entry.FinishedChild = done, first.Name
	case entry.DeadlineMs == 0 || nowMS < entry.DeadlineMs:
		return event{}, false
	case entry.Kind == storagev1.JournalKind_JOURNAL_KIND_SLEEP:
		entry.State = done
	default:
		entry.State = storagev1.JournalState_JOURNAL_STATE_TIMED_OUT
	}
	if first == nil {
		return event{atMS: entry.DeadlineMs}, true
	}
	return event{first.FinishedMs, first.FinishOrder}, true
}

// firstSource returns the signal or child that ends a wait, or nil. The wait need not have been added yet.
func (v View) firstSource(wait *storagev1.JournalEntry) (first *storagev1.JournalEntry) {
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
		consider(v.Signal(name))
	}
	for _, name := range wait.Children {
		consider(v.Entry(name))
	}
	return first
}
