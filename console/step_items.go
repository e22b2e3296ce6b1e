package console

import (
	"slices"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// failedItemsTab is the value of the parameter "state" that lists only a step's failed items.
const failedItemsTab = "failed"

// itemList is the data of the page "step-items", which lists the executions of one step of a workflow run.
type itemList struct {
	listing
	Run                     *v1.Execution
	Step                    *v1.StepStatus
	Counts                  string
	Items                   []executionRow
	IsFailedOnly, IsRunning bool
}

func stepItemsPage(r *request) error {
	list := itemList{IsFailedOnly: r.value("state") == failedItemsTab}
	req := &v1.ListStepsRequest{Id: r.value("id"), Step: r.value("step"), FailedOnly: list.IsFailedOnly}
	items, err := fillPage(r, &list.listing, func(token string, size int32) ([]*v1.Execution, string, error) {
		req.PageToken, req.PageSize = token, size
		res, err := call(r, r.api.Executions.ListSteps, req)
		if err != nil {
			return nil, "", err
		}
		i := slices.IndexFunc(res.Steps, func(s *v1.StepStatus) bool { return s.Name == req.Step })
		if i < 0 {
			return nil, "", badInput("the run has no step %.80q", req.Step)
		}
		list.Run, list.Step, r.tenant = res.Run, res.Steps[i], res.Run.Tenant
		return res.Executions, res.NextPageToken, nil
	})
	if err != nil {
		return err
	}
	// Without the summary, the page shows the job's id.
	if res, err := callForNames(r, r.api.Executions.GetExecution, &v1.GetExecutionRequest{Id: list.Run.Id, WithSummary: true}); err == nil {
		list.Run.JobSummary = res.Execution.GetJobSummary()
	}
	list.Items = executionRows(r, items)
	list.Counts, list.IsRunning = describeItems(list.Step), list.Run.State == v1.ExecutionState_EXECUTION_STATE_RUNNING
	list.addTab(r, "All", "", !list.IsFailedOnly)
	list.addTab(r, "Failed", failedItemsTab, list.IsFailedOnly)
	return r.render("step-items", "Items of "+req.Step, &list)
}
