package runs

import (
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// UpdateUnclaimed continues an unclaimed run whose steps have been fitted to e's new template, or removes it if that has none.
func (t *Table) UpdateUnclaimed(run *Run, e *storagev1.Execution) {
	if !rows.IsRun(e) {
		t.setDeadline(run, 0)
		t.Tx.Delete(keys.Run(run.ID))
		delete(t.loaded, run.ID)
		return
	}
	run.FairnessKey = e.Template.FairnessKey
	t.startTimeout(run, e.Template, e.FirstStartedMs)
	t.Wake(run)
}
