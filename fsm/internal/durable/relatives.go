package durable

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/journals"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Relatives resumes the parents, cancels the children and signals the successors of the executions that an entry has ended.
type Relatives struct {
	Tx         *txn.Tx
	Journals   *journals.Table
	Executions *executions.Store
	Starter    *executions.Starter
	Signals    *Signals
}

// RunPending carries out the queued requests, and reports whether there were any, in which case there may be new ones. An execution
// resumes at most one parent, so only the other requests need the entry's budget.
func (rl *Relatives) RunPending() bool {
	requests, ok := rl.Journals.TakeRequests()
	for _, id := range requests.Resume {
		rl.resume(id)
	}
	for _, key := range requests.Cancel {
		if j := rl.Journals.At(key); j != nil && j.Cancelling {
			rl.cancelChildren(j)
		}
	}
	for _, key := range requests.PassOn {
		if j := rl.Journals.At(key); j != nil && j.Successor != "" {
			rl.Signals.passOn(j)
		}
	}
	return ok
}

// resume admits a parent, unless it has continued for another reason and may be waiting for something else.
func (rl *Relatives) resume(id keys.Identity) {
	e, key := search.NewFinder(rl.Tx, 0).Retrying(&id)
	if e.GetSuspension().GetChildren() > 0 && len(rl.Journals.Open(e).Awaited) == 0 {
		rl.Starter.Resume(key, e)
	}
}

// cancelChildren cancels as many children as fit into the entry.
func (rl *Relatives) cancelChildren(j *journals.Journal) {
	type child struct {
		e   *storagev1.Execution
		key []byte
	}
	var children []child
	parent, _, _ := keys.ParseJournal(j.Key)
	from := j.CancelFrom
	j.Cancelling, j.CancelFrom = false, ""
	rows.ScanJournalFrom(rl.Tx, j.Key, from, func(entry *storagev1.JournalEntry) bool {
		if entry.Kind == storagev1.JournalKind_JOURNAL_KIND_SIGNAL {
			return false
		}
		if rl.Tx.Work >= bound.MaxBatch {
			j.Cancelling, j.CancelFrom = true, entry.Name
			return false
		}
		rl.Tx.Charge(entry.SizeVT())
		if rows.IsPendingChild(entry) {
			if e, key := search.UnleasedOneShot(rl.Tx, parent.Tenant, entry.ChildJobId); e.GetParent() != nil && j.Abandons(entry, e.Parent) {
				rl.Tx.ChargeBytes(e.SizeVT())
				children = append(children, child{e, key})
			}
		}
		return true
	})
	j.Save()
	if j.Cancelling {
		rl.Journals.Defer(j.Key, 0)
	}
	// Leases have no index by identity, so a leased child is cancelled at its worker's next report; see journals.Table.IsOrphan.
	for _, c := range children {
		rl.Executions.CancelUnfinished(c.key, c.e, j.OrphanReason())
	}
}
