package sim

import (
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// T2: an at-most-once execution is leased again only after a requeue or a release, and workers start each of its attempts under one lease.

type attemptRef struct {
	id     keys.Identity
	number uint32
}

// checkOnlyLease checks the first half of T2 for a new lease.
func (in *entry) checkOnlyLease(e *storagev1.Execution) {
	if !e.Template.AtMostOnce || len(e.Attempts) == 0 {
		return
	}
	last := e.Attempts[len(e.Attempts)-1]
	if last.Outcome != storagev1.Outcome_OUTCOME_RELEASED && last.State < storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
		in.c.fail("T2: shard %d: %s is leased after {%v}", in.shard, keys.ExecutionID(e), last)
	}
}

// checkOnlyStart checks the second half when a worker calls its handler. A restored cluster uses attempt numbers again.
func (w *crew) checkOnlyStart(e *storagev1.Execution) {
	if !e.Template.GetAtMostOnce() || w.c.cfg.Restore {
		return
	}
	ref := attemptRef{keys.IdentityOf(e), e.Attempt}
	if fencing, ok := w.onlyStarts[ref]; ok && fencing != e.Fencing {
		w.c.fail("T2: attempt %d of %s was started under the leases %d and %d", e.Attempt, keys.ExecutionID(e), fencing, e.Fencing)
	}
	if w.onlyStarts == nil {
		w.onlyStarts = map[attemptRef]uint64{}
	}
	w.onlyStarts[ref] = e.Fencing
}
