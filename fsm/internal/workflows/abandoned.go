package workflows

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// stopAbandoned continues the scan for failed steps that no requeue can continue, and has their children cancelled. That is so if the run
// has been cancelled or purged, or if the step has started over.
func (ps *pass) stopAbandoned() {
	run, from := ps.run, ps.run.AbandonFrom
	if len(from) == 0 {
		return
	}
	run.AbandonFrom = nil
	steps := keys.StepsPrefix(run.ID)
	if !bytes.HasPrefix(from, steps) { // only damage causes that
		from = steps
	}
	isOver := run.ExpiresMs != 0 || ps.execution.GetCancelRequested()
	var abandoned []*storagev1.Execution
	ps.Tx.Scan(from, keys.PrefixEnd(steps), func(key, value []byte) bool {
		if !ps.mayContinue() {
			run.AbandonFrom = bytes.Clone(key)
			return false
		}
		ps.Tx.Charge(len(value))
		id := keys.MustIdentity(key)
		current, _ := rows.ProgressOf(run.Run, &id)
		if rows.StateIn(value) == storagev1.ExecutionState_EXECUTION_STATE_DEAD && (isOver || current == nil) {
			abandoned = append(abandoned, rows.DecodeNamed(key, bytes.Clone(value), &id))
		}
		return true
	})
	for _, e := range abandoned {
		ps.Executions.Journals.Stop(e)
	}
}
