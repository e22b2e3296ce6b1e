package runs

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Like those of a dead letter, the children of a failed step keep running, because a requeue may continue the step. When it no longer
// can, the step is abandoned and its children are cancelled. A run may have 100,000 items, so its wakes scan the step rows for those.

// noteFailedJournal records whether the step e, which has ended, may need to be abandoned later.
func (t *Table) noteFailedJournal(run *Run, e *storagev1.Execution) {
	if e.HasJournal && e.State == storagev1.ExecutionState_EXECUTION_STATE_DEAD && t.Tx.Meta.Level >= bound.RelativesLevel {
		run.HasFailedJournals = true
		t.MarkChanged(run)
	}
	if run.ExpiresMs != 0 && e.HasJournal { // it has outlived its run
		t.scanForAbandoned(run)
	}
}

// scanForAbandoned begins the scan again, after a change that may have abandoned steps.
func (t *Table) scanForAbandoned(run *Run) {
	if run.HasFailedJournals {
		run.AbandonFrom = keys.StepsPrefix(run.ID)
		t.Wake(run)
	}
}
