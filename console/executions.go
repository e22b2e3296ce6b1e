package console

import (
	"cmp"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// anyOrder is the value of the parameter "order" that lists executions as they are stored, which reaches beyond the event log.
	anyOrder = "any"
	// maxActiveRows limits the unfinished executions above a list of finished ones.
	maxActiveRows = 5
	// waitingPhase begins the page tokens of pending executions once those that are due have been listed.
	waitingPhase = "waiting:"
)

// executionList is the data of the page "executions".
type executionList struct {
	listing
	Choice     stateChoice
	Executions []executionRow
	// OmitsUnfinished means that Executions has only finished ones although all were requested. Active then has a few of the others.
	OmitsUnfinished bool
	Active          []executionRow
	// Failures is set instead on the tab of failed attempts.
	IsFailures bool
	Failures   []*v1.Failure
	Selection  selection
	// Grouped is the address of the same dead letters in groups.
	Grouped string
}

func executionsPage(r *request) error {
	choice, stateErr := parseStateChoice(r.value("state"))
	where, filterErr := readExecutionFilter(r, choice)
	list := &executionList{Choice: choice, IsFailures: choice.Value == failedAttempts, Selection: newSelection(r, "state", choice.Value)}
	list.addStateChoices(r, choice)
	list.addExecutionFilters(r)
	list.pinned = pinTimes(where)
	list.offerActions(r)
	err := cmp.Or(stateErr, filterErr)
	if err == nil && list.IsFailures {
		err = list.readFailures(r, where)
	} else if err == nil {
		err = list.readExecutions(r, where)
	}
	return list.render(r, "executions", "Executions", list, err)
}

func (l *executionList) offerActions(r *request) {
	s, state := &l.Selection, l.Choice.Value
	s.CanRequeue = state == "dead" || state == failingExecutions
	s.CanPurge = state == "dead"
	s.CanRetry = state == "retrying" || state == failingExecutions
	s.CanCancel = l.Choice.isUnfinished() || state == failingExecutions
	if state == "dead" {
		l.Grouped = s.link(r, "dead-letters", "state", "")
	}
}

func (l *executionList) readExecutions(r *request, where *v1.ExecutionFilter) error {
	hasOrder := !l.Choice.isUnfinished() && !where.Failing
	if hasOrder {
		l.filter(r, listFilter{Name: "order", Label: "Order", IsFolded: true, Options: []fact{{"Newest first", ""}, {"Any", anyOrder}}})
	}
	var executions []*v1.Execution
	var err error
	if hasOrder && r.value("order") != anyOrder {
		executions, err = l.readNewest(r, where)
	} else {
		executions, err = l.readStored(r, where)
	}
	l.Executions = executionRows(r, executions)
	if !l.IsNewestFirst {
		slices.SortStableFunc(l.Executions, compareRows)
	}
	return err
}

// readStored reads a page in the order of storage. Executions that are not due yet come last, because there can be very many.
func (l *executionList) readStored(r *request, where *v1.ExecutionFilter) ([]*v1.Execution, error) {
	isPhased := len(where.State) > 1 && slices.Contains(where.State, stateWaiting)
	return fillPage(r, &l.listing, func(token string, size int32) ([]*v1.Execution, string, error) {
		token, isWaiting := strings.CutPrefix(token, waitingPhase)
		req := &v1.ListExecutionsRequest{Where: proto.CloneOf(where), PageToken: token, PageSize: size, WithSummary: true}
		if isPhased {
			req.Where.State = slices.DeleteFunc(req.Where.State, func(s v1.ExecutionState) bool { return (s == stateWaiting) != isWaiting })
		}
		res, err := call(r, r.api.Executions.ListExecutions, req)
		next := res.GetNextPageToken()
		if isPhased && isWaiting == (next != "") {
			next = waitingPhase + next
		}
		return res.GetExecutions(), next, err
	})
}

// readNewest reads a page with the latest executions first. The API has that order for all the executions of one job, and otherwise
// for finished ones as far back as the event log. A list that fits on one page needs neither, and is sorted here.
func (l *executionList) readNewest(r *request, where *v1.ExecutionFilter) ([]*v1.Execution, error) {
	if r.value(pageTokenField) == "" {
		res, err := call(r, r.api.Executions.ListExecutions, &v1.ListExecutionsRequest{Where: where, PageSize: listPageSize, WithSummary: true})
		if err != nil || res.NextPageToken == "" {
			l.IsFirst = true
			return res.GetExecutions(), err
		}
		if r.caller.isStale.Load() { // an isolated node cannot read the leaders' event logs
			l.pinned = append(l.pinned, "order", anyOrder)
			return l.readStored(r, where)
		}
	}
	l.IsNewestFirst, l.searchesLong = true, true
	if where.JobId != "" && where.Kind != v1.ExecutionKind_EXECUTION_KIND_STEP {
		return l.readHistory(r, where)
	}
	executions, err := fillPage(r, &l.listing, func(token string, size int32) ([]*v1.Execution, string, error) {
		req := &v1.ListExecutionsRequest{Where: where, NewestFirst: true, PageToken: token, PageSize: size, WithSummary: true}
		res, err := call(r, r.api.Executions.ListExecutions, req)
		l.noteReach(res)
		return res.GetExecutions(), res.GetNextPageToken(), err
	})
	if l.KnownFrom != nil {
		l.Unordered = r.here(append(l.pinned, "order", anyOrder, "before", formatCutoff(l.KnownFrom))...)
	}
	if err == nil && l.IsFirst && l.Choice.Value == "" && where.Since == nil && where.Before == nil {
		l.OmitsUnfinished = true
		err = l.readActive(r, where)
	}
	return executions, err
}

func (l *executionList) readHistory(r *request, where *v1.ExecutionFilter) ([]*v1.Execution, error) {
	return fillPage(r, &l.listing, func(token string, size int32) ([]*v1.Execution, string, error) {
		res, err := call(r, r.api.Jobs.GetJobHistory, &v1.GetJobHistoryRequest{
			Tenant: r.tenant, Id: where.JobId, Where: where, NewestFirst: true, PageToken: token, PageSize: size,
		})
		if connect.CodeOf(err) == connect.CodeNotFound {
			return nil, "", nil
		}
		addNames(r, res.GetExecutions())
		return res.GetExecutions(), res.GetNextPageToken(), err
	})
}

// addNames completes the executions of a job's history, which lack their summary and task. It reads those once for each version of the job.
func addNames(r *request, executions []*v1.Execution) {
	named := map[[2]uint64]*v1.Execution{}
	for _, e := range executions {
		version := [2]uint64{e.Incarnation, e.JobVersion}
		if _, isRead := named[version]; !isRead {
			// After an error, the list shows only the job's id.
			res, _ := callForNames(r, r.api.Executions.GetExecution, &v1.GetExecutionRequest{Id: e.Id, WithSummary: true})
			named[version] = res.GetExecution()
		}
		e.JobSummary, e.TaskName = named[version].GetJobSummary(), named[version].GetTaskName()
	}
}

func (l *executionList) readActive(r *request, where *v1.ExecutionFilter) error {
	where = proto.CloneOf(where)
	where.State = states(stateLeased, stateRunning, stateReady, stateRetrying, stateBlocked)
	res, err := call(r, r.api.Executions.ListExecutions, &v1.ListExecutionsRequest{Where: where, PageSize: maxActiveRows, WithSummary: true})
	l.Active = executionRows(r, res.GetExecutions())
	slices.SortStableFunc(l.Active, compareRows)
	return err
}

func (l *executionList) readFailures(r *request, where *v1.ExecutionFilter) (err error) {
	l.searchesLong = true
	l.Failures, err = fillPage(r, &l.listing, func(token string, size int32) ([]*v1.Failure, string, error) {
		req := &v1.ListFailuresRequest{Where: where, PageToken: token, PageSize: size, WithSummary: true}
		res, err := call(r, r.api.Activity.ListFailures, req)
		l.noteReach(res)
		return res.GetFailures(), res.GetNextPageToken(), err
	})
	return err
}
