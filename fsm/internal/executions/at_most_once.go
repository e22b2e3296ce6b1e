package executions

import (
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// An at-most-once execution has a retry policy with one attempt, which covers failures, timeouts and lost leases. This file covers the
// reports that do not count as attempts. A lease counts as started unless its holder says otherwise, because workers that do not know
// the option also release what they have started. Any other execution with one attempt may snooze and be suspended, but a release ends it
// in the same way.
//
// The texts in this file are stored, so changing them needs a new level.

// mayRedeliver reports whether e may have another lease after the report c without using an attempt.
func mayRedeliver(e *storagev1.Execution, c *storagev1.Completion) bool {
	return !e.Template.GetAtMostOnce() || c.Unstarted
}

// forbiddenRestart returns the error of e's attempt if c asks to start it again and that is not allowed. Otherwise it returns "".
func forbiddenRestart(e *storagev1.Execution, c *storagev1.Completion) string {
	isInterrupted := c.Outcome == storagev1.Outcome_OUTCOME_RELEASED && !c.Unstarted
	switch {
	case isInterrupted && e.Template.GetAtMostOnce():
		return spec.AtMostOnceError("released unfinished by its worker, as at a shutdown")
	case isInterrupted && spec.StartsOnce(e):
		return spec.OnlyAttemptError
	case c.Outcome != storagev1.Outcome_OUTCOME_SNOOZED || !e.Template.GetAtMostOnce():
		return ""
	case len(c.Awaits) > 0:
		return spec.AtMostOnceError("suspended by a durable sleep or wait")
	default:
		return spec.AtMostOnceError("snoozed by its handler")
	}
}
