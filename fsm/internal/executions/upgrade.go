package executions

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// An execution that waits for a newer worker is offered again after a quarter of the time that it has waited, within these bounds.
const (
	minUpgradeDelayMS = 1_000
	maxUpgradeDelayMS = 30_000
)

// trackUpgradeWait notes since when e's workers have been too old for it. It returns the delay after which e is offered again, or 0 if
// the report has its usual effect. A wait that has run out stays recorded, so that the retries which follow do not each begin another.
func (tr *Tracker) trackUpgradeWait(e *storagev1.Execution, c *storagev1.Completion) (delayMS int64) {
	if tr.Tx.Meta.Level < bound.UpgradeWaitLevel || c.Outcome == storagev1.Outcome_OUTCOME_RELEASED {
		return 0
	}
	isFailure := c.Outcome == storagev1.Outcome_OUTCOME_FAILED || c.Outcome == storagev1.Outcome_OUTCOME_FAILED_FINAL
	if !isFailure || c.WaitForUpgradeMs <= 0 || !mayRedeliver(e, c) {
		e.UpgradeWaitStartedMs = 0
		return 0
	}
	e.UpgradeWaitStartedMs = cmp.Or(e.UpgradeWaitStartedMs, tr.Tx.Stamp)
	waited := max(tr.Tx.Stamp-e.UpgradeWaitStartedMs, 0)
	left := c.WaitForUpgradeMs - waited
	if deadline, _ := rows.StartDeadline(e); rows.HasStartDeadline(e) && e.Attempt == 1 {
		left = min(left, deadline-tr.Tx.Stamp) // no handler has begun yet
	}
	return min(max(waited/4, minUpgradeDelayMS), maxUpgradeDelayMS, max(left, 0))
}
