package series

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// NoteRemoved records in the recurring job j how its scheduled execution e ended, before e's row is removed. Doing it then, instead
// of when e ends, costs one write per job and history bucket rather than one per run.
func NoteRemoved(j *storagev1.Job, e *storagev1.Execution) {
	if j.RemovedRuns == nil {
		j.RemovedRuns = &storagev1.RemovedRuns{}
	}
	runs := j.RemovedRuns
	if e.NominalMs >= runs.LastMs {
		runs.LastMs, runs.LastState = e.NominalMs, e.State
	}
	switch e.State {
	case storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED:
		runs.SuccessMs = max(runs.SuccessMs, e.NominalMs)
	case storagev1.ExecutionState_EXECUTION_STATE_DEAD:
		runs.FailureMs = max(runs.FailureMs, e.NominalMs)
	}
}
