package executions

import (
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// An at-most-once execution has a retry policy with one attempt, which covers failures, timeouts and lost leases. This file covers the
// reports that do not count as attempts. A lease counts as started unless its holder says otherwise, because workers that do not know
// the option also release what they have started.
//
// The texts in this file are stored, so changing them needs a new level.

// mayRedeliver reports whether e may have another lease after the report c without using an attempt.
func mayRedeliver(e *storagev1.Execution, c *storagev1.Completion) bool {
	return !e.Template.GetAtMostOnce() || c.Unstarted
}

// forbiddenRestart returns what c asks for, if that would start an at-most-once execution again. Otherwise it returns "".
func forbiddenRestart(e *storagev1.Execution, c *storagev1.Completion) string {
	switch {
	case !e.Template.GetAtMostOnce():
		return ""
	case c.Outcome == storagev1.Outcome_OUTCOME_RELEASED && !c.Unstarted:
		return "released unfinished by its worker, as at a shutdown"
	case c.Outcome != storagev1.Outcome_OUTCOME_SNOOZED:
		return ""
	case len(c.Awaits) > 0:
		return "suspended by a durable sleep or wait"
	default:
		return "snoozed by its handler"
	}
}
