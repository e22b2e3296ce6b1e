package journals

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Awaited is the state of the entries that a worker waits for.
type Awaited struct {
	// Finished is sorted by finish order.
	Finished []*storagev1.JournalEntry
	// Finish is the write that finishes the sleeps and waits, without its lease. It is nil unless one of them has ended.
	Finish *storagev1.JournalWrite
	// DeadlineMS is the first deadline of the sleeps and waits that have not ended, or 0.
	DeadlineMS int64
	// Unknown is one of the names that have no entry, or empty.
	Unknown string
	Status  *storagev1.JournalStatus
}

// Await returns the state at nowMS of e's entries with the given distinct names.
func (v View) Await(e *storagev1.Execution, names []string, nowMS int64) Awaited {
	a := Awaited{Status: v.Status(e, nowMS)}
	var pending []*storagev1.JournalEntry
	for _, name := range names {
		switch entry := v.Entry(name); {
		case entry == nil:
			a.Unknown = name
		case !rows.IsPendingEntry(entry):
			a.Finished = append(a.Finished, entry.CloneVT()) // it outlives the snapshot
		case rows.IsPendingWait(entry):
			entry.Name = name // the decoded one refers to the snapshot
			pending = append(pending, entry)
		}
	}
	slices.SortFunc(a.Finished, func(x, y *storagev1.JournalEntry) int { return cmp.Compare(x.FinishOrder, y.FinishOrder) })
	ended, others := v.Ended(pending, nowMS)
	for _, entry := range others {
		if entry.DeadlineMs != 0 && (a.DeadlineMS == 0 || entry.DeadlineMs < a.DeadlineMS) {
			a.DeadlineMS = entry.DeadlineMs
		}
	}
	if len(ended) > 0 {
		// The others are included because an earlier signal may be in the log, but not yet in this snapshot.
		a.Finish = finishWrite(append(ended, others...))
	}
	return a
}

// finishWrite names as many of the first entries as one command may read.
func finishWrite(entries []*storagev1.JournalEntry) *storagev1.JournalWrite {
	w := &storagev1.JournalWrite{}
	for _, entry := range entries {
		n := w.FinishRows + WaitRows(entry)
		if n > bound.MaxBatch {
			break
		}
		w.Finish, w.FinishRows = append(w.Finish, entry.Name), n
	}
	return w
}

// WaitRows returns how many rows are read to find out whether an entry, which may be nil, has ended.
func WaitRows(entry *storagev1.JournalEntry) uint32 {
	return uint32(1 + len(entry.GetSignals()) + len(entry.GetChildren()))
}
