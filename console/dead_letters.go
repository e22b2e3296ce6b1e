package console

import (
	"slices"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// readDeadFilter returns the filter for the dead letters that the parameters select.
func readDeadFilter(r *request) (*v1.ExecutionFilter, error) {
	return readExecutionFilter(r, stateChoice{states: states(stateDead)})
}

// selectDead returns the dead letters that a page's own filters select, with some parameters changed.
func selectDead(r *request, changes ...string) selection {
	s := newSelection(r, changes...)
	s.CanRequeue, s.CanPurge = true, true
	return s
}

// deadLetterList is the data of the pages "dead-letters" and "dead-letter-group".
type deadLetterList struct {
	listing
	Counted   *failureGroups
	Selection selection
	// Executions and Back are set on the page of one group.
	Executions []executionRow
	Back       string
}

func (l *deadLetterList) count(r *request) (where *v1.ExecutionFilter, err error) {
	l.addExecutionFilters(r)
	l.Selection = selectDead(r)
	where, err = readDeadFilter(r)
	if err == nil {
		l.Counted, err = groupFailures(r, where, l.Selection)
	}
	return where, err
}

func deadLettersPage(r *request) error {
	var list deadLetterList
	_, err := list.count(r)
	return list.render(r, "dead-letters", "Dead letters", &list, err)
}

func deadLetterGroupPage(r *request) error {
	if r.value("group") == "" {
		return badInput("the address does not name a group of dead letters")
	}
	var list deadLetterList
	where, err := list.count(r)
	if err != nil {
		return err
	}
	list.pinned = pinTimes(where)
	executions, err := fillPage(r, &list.listing, func(token string, size int32) ([]*v1.Execution, string, error) {
		req := &v1.ListExecutionsRequest{Where: where, PageToken: token, PageSize: size, WithSummary: true}
		res, err := call(r, r.api.Executions.ListExecutions, req)
		return res.GetExecutions(), res.GetNextPageToken(), err
	})
	if err != nil {
		return err
	}
	list.Executions = executionRows(r, executions)
	slices.SortStableFunc(list.Executions, compareRows)
	list.Unfiltered = r.link(r.name, "group", where.Group)
	list.Filters = slices.DeleteFunc(list.Filters, func(f listFilter) bool { return f.Name == "group" })
	list.Back = list.Selection.link(r, "dead-letters", "group", "")
	return r.render("dead-letter-group", "Dead letters with one error", &list)
}
