// Package workflows starts the work that was waiting for other work: the next job of a sequence, and the next steps of a workflow
// run. Its parts belong to one fsm.Machine and are not safe for concurrent use.
//
// The end of an execution never starts its successors, because that could cascade without a bound. It requests a wake. Wakes run
// after the entry's commands, for as long as the entry has done less than bound.MaxBatch units of work, and the rest get timers that
// are due at once. A wake decides from the rows alone, so one that is repeated or out of date does nothing.
package workflows

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/runs"
	"github.com/carillon-scheduler/carillon/fsm/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Waker runs wakes.
type Waker struct {
	Tx         *txn.Tx
	Wakes      *txn.Wakes
	Sequences  *runs.Sequences
	Runs       *runs.Table
	Executions *executions.Store
	Starter    *executions.Starter
	Engine     *Engine
}

// RunPending runs the requested wakes that fit into an entry whose commands have done the given work.
func (w *Waker) RunPending(work int) {
	for w.Tx.Work = work; w.Tx.Work < bound.MaxBatch && w.Tx.Meta.Quarantine == nil; {
		id, ok := w.Wakes.Next()
		if !ok {
			return
		}
		w.wake(id)
	}
}

// DeferPending sets timers for the remaining wakes.
func (w *Waker) DeferPending() {
	for id, ok := w.Wakes.Next(); ok; id, ok = w.Wakes.Next() {
		if id.IsStep() {
			w.Runs.Defer(id)
		} else if e, _ := w.blockedHead(id); e != nil {
			w.Sequences.Defer(e)
		}
	}
}

// Fire runs a wake that an earlier entry deferred, or that is the deadline of a run.
func (w *Waker) Fire(t *txn.DueTimer) {
	w.Tx.Delete(t.Key)
	if t.ID.IsStep() {
		if run := w.Runs.Get(t.ID); run != nil && run.WakeMs == t.AtMS {
			run.WakeMs = 0
			w.Runs.MarkChanged(run)
		}
	}
	w.wake(t.ID) // first, because the run may have finished in time
	if t.ID.IsStep() {
		w.Engine.timeOutAt(t.ID, t.AtMS)
	}
}

func (w *Waker) wake(id keys.Identity) {
	if id.IsStep() {
		w.Engine.advance(id)
		return
	}
	e, key := w.blockedHead(id)
	if w.Tx.Charge(e.SizeVT()); e != nil {
		w.Executions.DropHeld(key, e)
		w.Starter.Admit(e, nil)
	}
}

// blockedHead returns an execution and its key, if it is still blocked although it has become the head of its sequence. One that
// is in no sequence is returned too, and is blocked again if what it waits for has not ended.
func (w *Waker) blockedHead(id keys.Identity) (*storagev1.Execution, []byte) {
	e, key := search.NewFinder(w.Tx, 0).Held(&id)
	if e.GetState() != storagev1.ExecutionState_EXECUTION_STATE_BLOCKED || !w.Sequences.IsHead(e) {
		return nil, nil
	}
	return e, key
}
