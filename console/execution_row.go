package console

import (
	"cmp"

	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// executionRow is an execution with the event that matters most in its state, such as "Started", and that event's time.
type executionRow struct {
	*v1.Execution
	Event     string
	EventTime *timestamppb.Timestamp
	// Origin says what created the execution, unless the schedule did.
	Origin string
	// LastWorker ran the latest attempt. By default, the name of a worker begins with its host.
	LastWorker string
	// RunTime is that of the latest attempt, or of a whole workflow run. It counts up to now while that is running.
	RunTime string
}

func executionRows(r *request, executions []*v1.Execution) (rows []executionRow) {
	for _, e := range executions {
		row := newExecutionRow(e)
		start, end := e.StartTime, e.FinishTime
		if n := len(e.Attempts); n > 0 {
			start, end = e.Attempts[n-1].StartTime, e.Attempts[n-1].EndTime
		}
		if (e.State == stateLeased || e.State == stateRunning) && !r.now.Before(start.AsTime()) {
			end = timestamppb.New(r.now)
		}
		row.RunTime = formatElapsed(start, end)
		rows = append(rows, row)
	}
	return rows
}

// compareRows puts running executions first, then the pending ones in the order in which they will run, and then the finished ones.
// The running and the finished ones have the latest first.
func compareRows(a, b executionRow) int {
	const running, pending, finished = 0, 1, 2
	stage := func(row executionRow) int {
		switch {
		case row.State == stateLeased, row.State == stateRunning:
			return running
		case row.State < stateSucceeded:
			return pending
		}
		return finished
	}
	byTime := compareTimes(b.EventTime, a.EventTime)
	if stage(a) == pending {
		byTime = -byTime
	}
	return cmp.Or(cmp.Compare(stage(a), stage(b)), byTime)
}

// HasFailed reports whether the execution has an error, even if that was redacted.
func (row executionRow) HasFailed() bool {
	return row.State != stateSucceeded && row.State != stateLeased && row.Suspension == nil && row.Attempt > 0 || row.State == stateDead
}

func newExecutionRow(e *v1.Execution) executionRow {
	row := executionRow{Execution: e, Event: "Ended", EventTime: e.FinishTime}
	if n := len(e.Attempts); n > 0 {
		row.LastWorker = e.Attempts[n-1].Worker
	}
	switch e.State {
	case stateWaiting, stateReady, stateBlocked:
		row.Event, row.EventTime = "Due", cmp.Or(e.NextTime, e.NominalTime)
	case stateRetrying:
		row.Event, row.EventTime = "Retry", e.NextTime
		if e.Suspension != nil {
			row.Event = "Resumes"
		}
		if len(e.Suspension.GetSignals()) > 0 || e.Suspension.GetChildren() > 0 {
			row.Event = "Times out"
		}
	case stateLeased, stateRunning:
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
