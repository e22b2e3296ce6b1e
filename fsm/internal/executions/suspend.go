package executions

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// maxSuspensionMS is the delay of the timer that holds an execution whose wait has no deadline.
const maxSuspensionMS = 100 * 365 * bound.DayMS

// awaitsOf returns the journal entries that a completion waits for.
func (tr *Tracker) awaitsOf(c *storagev1.Completion) []string {
	if c.Outcome != storagev1.Outcome_OUTCOME_SNOOZED || tr.Tx.Meta.Level < bound.JournalLevel {
		return nil
	}
	return c.Awaits
}

// noteSteps stores what a completion says about the handler's durable steps. outcome is the one that is recorded.
func (tr *Tracker) noteSteps(e *storagev1.Execution, c *storagev1.Completion, outcome storagev1.Outcome) {
	if !e.HasJournal || tr.Tx.Meta.Level < bound.StepOutcomeLevel {
		return
	}
	tr.Executions.Journals.NoteFailedStep(e, c.FailedStep)
	if outcome == storagev1.Outcome_OUTCOME_SNOOZED && len(c.Awaits) > 0 {
		e.ReceivedOrder = c.ReceivedOrder
	} else if outcome == storagev1.Outcome_OUTCOME_SNOOZED || outcome == storagev1.Outcome_OUTCOME_RELEASED {
		tr.Executions.rejoinAfterAttempt(e) // suspend does that otherwise
	}
	tr.Executions.Journals.NoteLostChildren(e, c.LostChildren)
}

// suspend ends an attempt whose handler waits. s is nil if the wait is already over. Neither the earlier failures nor the time until the
// next attempt count towards the retry policy. The caller has dropped the lease.
func (tr *Tracker) suspend(e *storagev1.Execution, at *storagev1.Attempt, s *storagev1.Suspension) {
	e.BudgetBase, e.BudgetStartedMs, e.Error = e.Attempt, 0, ""
	if s == nil { // which it always is if there are such children
		tr.Executions.rejoinAfterAttempt(e)
	}
	untilMS := tr.limitWait(e, at, cmp.Or(s.GetDeadlineMs(), tr.Tx.Stamp+maxSuspensionMS))
	if s == nil || untilMS <= tr.Tx.Stamp || tr.mustNotWait(e) {
		tr.Readmit(e, at, nil)
		return
	}
	e.Suspension, at.State = s, storagev1.ExecutionState_EXECUTION_STATE_RETRYING
	tr.Executions.PutRetrying(e, untilMS, storagev1.EventType_EVENT_TYPE_SNOOZED)
}

// Resume admits a retrying execution before its time. key is that of its timer.
func (s *Starter) Resume(key []byte, e *storagev1.Execution) {
	s.Executions.DropRetrying(key, e)
	s.Admit(e, nil)
}
