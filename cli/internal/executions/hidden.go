package executions

import (
	"slices"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// hidesError reports whether an execution's error was withheld. It may be redacted only because of its payload or result.
func hidesError(e *carillonv1.Execution) bool {
	const succeeded = carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED // the states above it are the other final ones
	return e.GetRedacted() && (e.GetState() > succeeded || e.GetState() < succeeded && slices.ContainsFunc(e.GetAttempts(), hasFailed))
}

func hasFailed(a *carillonv1.Attempt) bool {
	switch a.GetOutcome() {
	case carillonv1.Outcome_OUTCOME_UNSPECIFIED, carillonv1.Outcome_OUTCOME_SUCCEEDED, carillonv1.Outcome_OUTCOME_RELEASED,
		carillonv1.Outcome_OUTCOME_SNOOZED:
		return false
	}
	return true
}
