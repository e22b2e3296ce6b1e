package durable

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/journals"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// searchAgainMS is the delay before a successor that was not found among too many leases is searched for again.
const searchAgainMS = 10_000

// passOn copies the signals that a replaced execution has not received to its successor, as far as they fit into the log entry. It needs
// no cursor, because it skips the names that the successor has, which also lets a signal that was sent to the successor prevail.
func (s *Signals) passOn(from *journals.Journal) {
	old, _, _ := keys.ParseJournal(from.Key)
	e, key, isBusy := s.findSuccessor(old.Tenant, from)
	retryMS := int64(searchAgainMS)
	if e != nil {
		isBusy, retryMS = !s.copySignals(unreceivedSignals(from), key, e), 0
		s.Tx.Work += int(from.Entries) / entriesPerUnit
	}
	if isBusy {
		s.Journals.Defer(from.Key, retryMS)
	} else {
		from.Successor = ""
	}
	from.Save()
}

// entriesPerUnit converts the entries that were read into Tx.Work.
const entriesPerUnit = 10

// findSuccessor returns the latest successor of a journal's execution, or nil if that is gone or, with isBusy, could not be found within
// the budget of the log entry. It advances from.Successor past those that have been replaced too.
func (s *Signals) findSuccessor(tenant string, from *journals.Journal) (e *storagev1.Execution, key []byte, isBusy bool) {
	for s.Tx.Work < bound.MaxBatch && s.Tx.Searched < bound.MaxFindRows {
		s.Tx.Work++
		job := s.Status.Job(tenant, from.Successor)
		if job == nil {
			return nil, nil, false
		}
		f, id := search.NewFinder(s.Tx, bound.MaxFindRows), keys.OneShotIdentity(tenant, from.Successor, job)
		_, hint := f.Find(&id)
		s.Tx.Searched += f.Spent
		e, key = s.locate(id, hint)
		if e.GetReplacedBy() == "" {
			return e, key, e == nil && f.Exceeded()
		}
		from.Successor = e.ReplacedBy
	}
	return nil, nil, true
}

// unreceivedSignals returns the signals that no wait has received, in the order of their arrival.
func unreceivedSignals(j *journals.Journal) (signals []*storagev1.JournalEntry) {
	received := map[string]bool{}
	rows.ScanJournal(j.Rows, j.Key, func(entry *storagev1.JournalEntry) bool { // signals come last
		if entry.Kind != storagev1.JournalKind_JOURNAL_KIND_SIGNAL {
			received[entry.ReceivedSignal] = true
		} else if !received[entry.Name] {
			signals = append(signals, entry)
		}
		return true
	})
	slices.SortFunc(signals, func(a, b *storagev1.JournalEntry) int { return cmp.Compare(a.Position, b.Position) })
	return signals
}

// copySignals adds those of the signals that e accepts to its journal, and reports whether it has come to the end of the list.
func (s *Signals) copySignals(signals []*storagev1.JournalEntry, key []byte, e *storagev1.Execution) (isDone bool) {
	j := s.Journals.Open(e)
	var names []string
	for ; len(signals) > 0 && (len(names) == 0 || s.Tx.Work < bound.MaxBatch); signals = signals[1:] {
		if signal := signals[0]; j.Signal(signal.Name) == nil && s.refusal(e, j, signal) == nil {
			s.Tx.Charge(signal.SizeVT())
			j.Add(signal)
			names = append(names, signal.Name)
		}
	}
	if len(names) > 0 {
		s.announce(key, e, j, names...)
	}
	return len(signals) == 0
}
