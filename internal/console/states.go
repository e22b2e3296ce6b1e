package console

import v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"

// stateName is how the console presents a state.
type stateName struct {
	// Param is the state's name in addresses, Label its name for the visitor, and Tone the class that colors it.
	Param, Label, Tone string
}

var executionStates = map[v1.ExecutionState]stateName{
	v1.ExecutionState_EXECUTION_STATE_WAITING:   {"waiting", "Scheduled", "neutral"},
	v1.ExecutionState_EXECUTION_STATE_READY:     {"ready", "Ready", "accent"},
	v1.ExecutionState_EXECUTION_STATE_LEASED:    {"running", "Running", "violet"},
	v1.ExecutionState_EXECUTION_STATE_RETRYING:  {"retrying", "Retrying", "warn"},
	v1.ExecutionState_EXECUTION_STATE_SUCCEEDED: {"succeeded", "Succeeded", "good"},
	v1.ExecutionState_EXECUTION_STATE_DEAD:      {"dead", "Dead letter", "bad"},
	v1.ExecutionState_EXECUTION_STATE_CANCELLED: {"cancelled", "Cancelled", "neutral"},
	v1.ExecutionState_EXECUTION_STATE_EXPIRED:   {"expired", "Expired", "warn"},
	v1.ExecutionState_EXECUTION_STATE_SKIPPED:   {"skipped", "Skipped", "neutral"},
}

var jobStates = map[v1.JobState]stateName{
	v1.JobState_JOB_STATE_ACTIVE:    {"active", "Active", "good"},
	v1.JobState_JOB_STATE_PAUSED:    {"paused", "Paused", "warn"},
	v1.JobState_JOB_STATE_EXHAUSTED: {"exhausted", "No more runs", "neutral"},
	v1.JobState_JOB_STATE_DELETED:   {"deleted", "Deleted", "neutral"},
}

// ExecutionState and JobState return the data of the part "state".
func (view) ExecutionState(s v1.ExecutionState) stateName { return executionStates[s] }
func (view) JobState(s v1.JobState) stateName             { return jobStates[s] }
