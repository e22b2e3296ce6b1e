package console

import (
	"cmp"
	"slices"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// failuresTab is the value of the parameter "state" that lists failed attempts instead of executions.
const failuresTab = "failures"

// suspendedTab is the value that lists suspended executions, which the tab of their state RETRYING leaves out.
const suspendedTab = "suspended"

// executionList is the data of the page "executions".
type executionList struct {
	listing
	// Empty explains a list that has no rows although it has no filters.
	Empty      string
	Executions []executionRow
	// Failures is set on the tab of failed attempts.
	IsFailures  bool
	Failures    []*v1.Failure
	IsDead      bool
	isSuspended bool
}

// executionRow is an execution with the event that matters most in its state, such as "Started", and that event's time.
type executionRow struct {
	*v1.Execution
	Event     string
	EventTime *timestamppb.Timestamp
	// Origin says what created the execution, unless the schedule did.
	Origin string
	// LastWorker ran the latest attempt. By default, the name of a worker begins with its host.
	LastWorker string
}

var emptyExecutionLists = map[v1.ExecutionState]string{
	v1.ExecutionState_EXECUTION_STATE_UNSPECIFIED: "Each run of a job appears here, until its retention period ends.",
	v1.ExecutionState_EXECUTION_STATE_WAITING:     "No one-time job is waiting for its time. The next runs of recurring jobs are under Upcoming.",
	v1.ExecutionState_EXECUTION_STATE_READY:       "Nothing is waiting for a worker.",
	v1.ExecutionState_EXECUTION_STATE_LEASED:      "No worker is running anything right now.",
	v1.ExecutionState_EXECUTION_STATE_RETRYING:    "Nothing is waiting for another attempt.",
	v1.ExecutionState_EXECUTION_STATE_BLOCKED:     "Nothing is waiting for an earlier job of its sequence.",
	v1.ExecutionState_EXECUTION_STATE_RUNNING:     "No workflow run is in progress.",
	v1.ExecutionState_EXECUTION_STATE_SUCCEEDED:   "Successful executions appear here until their retention period ends.",
	v1.ExecutionState_EXECUTION_STATE_DEAD:        "Nothing has run out of attempts or failed permanently.",
	v1.ExecutionState_EXECUTION_STATE_CANCELLED:   "Executions that were cancelled, or whose job was deleted, appear here.",
	v1.ExecutionState_EXECUTION_STATE_EXPIRED:     "Executions that did not start before their start deadline appear here.",
	v1.ExecutionState_EXECUTION_STATE_SKIPPED:     "Skipped one-time jobs appear here. A recurring job's skipped runs are on its own page.",
}

func executionsPage(r *request) error {
	list := executionList{IsFailures: r.value("state") == failuresTab, isSuspended: r.value("state") == suspendedTab}
	var state v1.ExecutionState
	var err error
	if list.isSuspended {
		state = v1.ExecutionState_EXECUTION_STATE_RETRYING
	} else if !list.IsFailures {
		state, err = enumFilter[v1.ExecutionState](r.value("state"), "state")
	}
	list.addStateTabs(r, state, !list.IsFailures && !list.isSuspended)
	list.addTab(r, "Suspended", suspendedTab, list.isSuspended)
	list.addTab(r, "Recent failures", failuresTab, list.IsFailures)
	if list.IsFailures {
		err = list.readFailures(r)
	} else if err == nil {
		err = list.readExecutions(r, state)
	}
	return list.render(r, "executions", "Executions", &list, err)
}

func (l *executionList) readExecutions(r *request, state v1.ExecutionState) error {
	l.Empty, l.IsDead = emptyExecutionLists[state], state == v1.ExecutionState_EXECUTION_STATE_DEAD
	req := &v1.ListExecutionsRequest{
		Tenant: r.tenant, State: state, WithSummary: true,
		JobId: l.filter(r, listFilter{Name: "job", Label: "Job ID"}), Queue: l.filter(r, listFilter{Name: "queue", Label: "Queue"}),
		Label: l.labelFilter(r),
	}
	l.filterSuspended(req)
	var kindErr, deadErr, periodErr error
	req.Kind, kindErr = enumFilter[v1.ExecutionKind](l.filter(r, listFilter{
		Name: "kind", Label: "Started by",
		Options: []fact{{"Anything", ""}, {"Schedule", "schedule"}, {"Run now", "trigger"}, {"Backfill", "backfill"}, {"Workflow run", "step"}},
	}), "kind")
	if l.IsDead {
		deadErr = l.filterDeadLetters(r, req)
	}
	if r.can(access.ReadPayloads, r.tenant, access.Any) || r.value("handler") != "" {
		req.Handler = l.filter(r, listFilter{Name: "handler", Label: "Handler"})
	}
	if state == v1.ExecutionState_EXECUTION_STATE_UNSPECIFIED || state >= v1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
		periodErr = l.filterFinished(r, req)
	}
	if err := cmp.Or(kindErr, deadErr, periodErr); err != nil {
		return err
	}
	executions, err := fillPage(r, &l.listing, func(token string, size int32) ([]*v1.Execution, string, error) {
		req.PageToken, req.PageSize = token, size
		res, err := listExecutions(r, req)
		l.noteReach(res)
		return res.GetExecutions(), res.GetNextPageToken(), err
	})
	for _, e := range executions {
		l.Executions = append(l.Executions, newExecutionRow(e))
	}
	// What has yet to run is listed in the order in which it will, and the rest with the latest first.
	order := -1
	if state == v1.ExecutionState_EXECUTION_STATE_WAITING || state == v1.ExecutionState_EXECUTION_STATE_READY ||
		state == v1.ExecutionState_EXECUTION_STATE_RETRYING || state == v1.ExecutionState_EXECUTION_STATE_BLOCKED {
		order = 1
	}
	slices.SortStableFunc(l.Executions, func(a, b executionRow) int { return order * compareTimes(a.EventTime, b.EventTime) })
	return err
}

// filterSuspended divides the state RETRYING between its own tab and that of suspended executions.
func (l *executionList) filterSuspended(req *v1.ListExecutionsRequest) {
	if req.State == v1.ExecutionState_EXECUTION_STATE_RETRYING {
		req.Suspended = new(l.isSuspended)
	}
	if l.isSuspended {
		l.Empty = "No handler is sleeping, or waiting for a signal or a child."
	}
}

func listExecutions(r *request, req *v1.ListExecutionsRequest) (*v1.ListExecutionsResponse, error) {
	res, err := call(r, r.api.Executions.ListExecutions, req)
	if connect.CodeOf(err) == connect.CodeFailedPrecondition && req.Suspended != nil && !*req.Suspended {
		req.Suspended = nil // a cluster that is too old for the filter suspends nothing
		return call(r, r.api.Executions.ListExecutions, req)
	}
	return res, err
}

// filterFinished adds the filters and the order that apply only to finished executions.
func (l *executionList) filterFinished(r *request, req *v1.ListExecutionsRequest) error {
	var sinceErr, beforeErr error
	req.FinishedSince, sinceErr = l.timeFilter(r, "since", "Finished since")
	if !l.IsDead { // dead letters have this filter already
		req.FinishedBefore, beforeErr = l.timeFilter(r, "before", "Finished before")
	}
	req.NewestFirst = l.orderFilter(r, "Finished, newest first")
	return cmp.Or(sinceErr, beforeErr)
}

// filterDeadLetters adds the filters that the API has only for dead letters.
func (l *executionList) filterDeadLetters(r *request, req *v1.ListExecutionsRequest) error {
	if r.can(access.ReadPayloads, r.tenant, access.Any) || r.value("error") != "" {
		req.ErrorContains = l.filter(r, listFilter{Name: "error", Label: "Error contains"})
	}
	var reasonErr, timeErr error
	req.DeadReason, reasonErr = enumFilter[v1.DeadReason](l.filter(r, deadReasonFilter), "reason")
	req.DeadBefore, timeErr = l.timeFilter(r, "before", "Died before")
	return cmp.Or(reasonErr, timeErr)
}

func (l *executionList) timeFilter(r *request, name, label string) (*timestamppb.Timestamp, error) {
	t, err := pastTimeFilter(r, l.filter(r, listFilter{Name: name, Label: label, Placeholder: "a time, or 2h ago"}))
	if t != nil {
		l.pinned = append(l.pinned, name, inZone(t.AsTime(), r.zone).Format(time.RFC3339))
		t.Nanos = 0
	}
	return t, err
}

func (l *executionList) readFailures(r *request) (err error) {
	l.Empty = "Attempts that failed, timed out or lost their worker appear here, newest first."
	l.searchesLong = true
	req := &v1.ListFailuresRequest{
		WithSummary: true,
		Tenant:      r.tenant, JobId: l.filter(r, listFilter{Name: "job", Label: "Job ID"}), Queue: l.filter(r, listFilter{Name: "queue", Label: "Queue"}),
	}
	var sinceErr, beforeErr error
	req.Since, sinceErr = l.timeFilter(r, "since", "Since")
	req.Before, beforeErr = l.timeFilter(r, "before", "Before")
	if err := cmp.Or(sinceErr, beforeErr); err != nil {
		return err
	}
	l.Failures, err = fillPage(r, &l.listing, func(token string, size int32) ([]*v1.Failure, string, error) {
		req.PageToken, req.PageSize = token, size
		res, err := call(r, r.api.Activity.ListFailures, req)
		l.noteReach(res)
		return res.GetFailures(), res.GetNextPageToken(), err
	})
	return err
}

func newExecutionRow(e *v1.Execution) executionRow {
	row := executionRow{Execution: e, Event: "Ended", EventTime: e.FinishTime}
	if n := len(e.Attempts); n > 0 {
		row.LastWorker = e.Attempts[n-1].Worker
	}
	switch e.State {
	case v1.ExecutionState_EXECUTION_STATE_WAITING, v1.ExecutionState_EXECUTION_STATE_READY, v1.ExecutionState_EXECUTION_STATE_BLOCKED:
		row.Event, row.EventTime = "Due", cmp.Or(e.NextTime, e.NominalTime)
	case v1.ExecutionState_EXECUTION_STATE_RETRYING:
		row.Event, row.EventTime = "Retry", e.NextTime
		if e.Suspension != nil {
			row.Event = "Resumes"
		}
		if len(e.Suspension.GetSignals()) > 0 || e.Suspension.GetChildren() > 0 {
			row.Event = "Times out"
		}
	case v1.ExecutionState_EXECUTION_STATE_LEASED, v1.ExecutionState_EXECUTION_STATE_RUNNING:
		row.Event, row.EventTime = "Started", e.StartTime
		if n := len(e.Attempts); n > 0 {
			row.EventTime = e.Attempts[n-1].StartTime
		}
	}
	switch e.Kind {
	case v1.ExecutionKind_EXECUTION_KIND_TRIGGER:
		row.Origin = "run now"
	case v1.ExecutionKind_EXECUTION_KIND_BACKFILL:
		row.Origin = "backfill"
	case v1.ExecutionKind_EXECUTION_KIND_STEP:
		row.Origin = "step " + stepLabel(e)
	}
	return row
}
