package console

import (
	"slices"
	"strings"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	stateWaiting   = v1.ExecutionState_EXECUTION_STATE_WAITING
	stateReady     = v1.ExecutionState_EXECUTION_STATE_READY
	stateRetrying  = v1.ExecutionState_EXECUTION_STATE_RETRYING
	stateBlocked   = v1.ExecutionState_EXECUTION_STATE_BLOCKED
	stateLeased    = v1.ExecutionState_EXECUTION_STATE_LEASED
	stateRunning   = v1.ExecutionState_EXECUTION_STATE_RUNNING
	stateSucceeded = v1.ExecutionState_EXECUTION_STATE_SUCCEEDED
	stateDead      = v1.ExecutionState_EXECUTION_STATE_DEAD
	stateCancelled = v1.ExecutionState_EXECUTION_STATE_CANCELLED
	stateExpired   = v1.ExecutionState_EXECUTION_STATE_EXPIRED
	stateSkipped   = v1.ExecutionState_EXECUTION_STATE_SKIPPED
)

// These values of the parameter "state" are not states of the API.
const (
	// failedAttempts lists attempts instead of executions.
	failedAttempts = "failures"
	// failingExecutions selects dead letters, and the executions that have failed and are being retried.
	failingExecutions = "failing"
)

// stateChoice is a value of the parameter "state" of the page "executions".
type stateChoice struct {
	Value, Label string
	// tab is the value of the tab that the choice narrows. A choice whose tab is its own value has a tab.
	tab       string
	states    []v1.ExecutionState
	suspended *bool
	// Empty explains a list that has no rows although it has no other filters.
	Empty string
}

func states(list ...v1.ExecutionState) []v1.ExecutionState { return list }

var stateChoices = []stateChoice{
	{"", "All", "", nil, nil, "Each run of a job appears here, until its retention period ends."},

	{"pending", "Pending", "pending", states(stateReady, stateRetrying, stateBlocked, stateWaiting), nil,
		"Nothing is waiting for its time, a worker or another attempt. The next runs of recurring jobs are under Upcoming."},
	{"waiting", "Waiting", "pending", states(stateWaiting), nil,
		"No one-time job is waiting for its time. The next runs of recurring jobs are under Upcoming."},
	{"ready", "Ready", "pending", states(stateReady), nil, "Nothing is waiting for a worker."},
	{"retrying", "Retrying", "pending", states(stateRetrying), new(false), "Nothing is waiting for another attempt."},
	{"suspended", "Suspended", "pending", states(stateRetrying), new(true), "No handler is sleeping, or waiting for a signal or a child."},
	{"blocked", "Blocked", "pending", states(stateBlocked), nil, "Nothing is waiting for another job or run to end."},

	{"running", "Running", "running", states(stateLeased, stateRunning), nil, "No worker is running anything right now."},
	{"leased", "On a worker", "running", states(stateLeased), nil, "No worker is running anything right now."},
	{stateRunning.String(), "Running workflows", "running", states(stateRunning), nil, "No workflow run is in progress."},

	{"finished", "Finished", "finished", states(stateSucceeded, stateDead, stateCancelled, stateExpired, stateSkipped), nil,
		"Finished executions appear here until their retention period ends."},
	{"succeeded", "Succeeded", "finished", states(stateSucceeded), nil,
		"Successful executions appear here until their retention period ends."},
	{"dead", "Dead", "finished", states(stateDead), nil, "Nothing has run out of attempts or failed permanently."},
	{"cancelled", "Cancelled", "finished", states(stateCancelled), nil,
		"Executions that were cancelled, or whose job was deleted, appear here."},
	{"expired", "Expired", "finished", states(stateExpired), nil, "Executions that did not start before their start deadline appear here."},
	{"skipped", "Skipped", "finished", states(stateSkipped), nil,
		"Skipped one-time jobs appear here. A recurring job's skipped runs are on its own page."},

	{failedAttempts, "Failures", failedAttempts, nil, nil, "Attempts that failed, timed out or lost their worker appear here, newest first."},
	{failingExecutions, "Still failing", failedAttempts, nil, nil, "Dead letters appear here, and executions that are being retried."},
}

// parseStateChoice also accepts the API's other spellings of a state. With an error, it returns the choice of all states.
func parseStateChoice(text string) (stateChoice, error) {
	var values []string
	for _, c := range stateChoices {
		if c.Value == text {
			return c, nil
		}
		values = append(values, c.Value)
	}
	state, _ := enumFilter[v1.ExecutionState](text, "state") // no choice has the unspecified state
	i := slices.IndexFunc(stateChoices, func(c stateChoice) bool { return slices.Equal(c.states, states(state)) })
	if i < 0 {
		return stateChoices[0], badInput("there is no state %.60q; use one of %s", text, strings.Join(values[1:], ", "))
	}
	return stateChoices[i], nil
}

// isUnfinished reports whether the choice selects only executions that have not ended.
func (c stateChoice) isUnfinished() bool { return c.tab == "pending" || c.tab == "running" }

// addStateChoices adds the tabs, and the field of the filter bar that narrows them.
func (l *listing) addStateChoices(r *request, current stateChoice) {
	field := listFilter{Name: "state", Label: "State", Value: current.Value}
	for _, c := range stateChoices {
		label := c.Label
		if c.tab == c.Value {
			l.addTab(r, c.Label, c.Value, c.Value == current.tab)
		} else {
			label = "\u2003" + label // an option cannot be indented by a style
		}
		field.Options = append(field.Options, fact{label, c.Value})
	}
	l.Filters = append(l.Filters, field)
}
