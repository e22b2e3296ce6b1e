package activity

import (
	"context"
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxShownFailures is how many groups or attempts a table has.
const maxShownFailures = 5

// taskFailures says where a task has failed in the window.
type taskFailures struct {
	// groups has the executions that are dead or still being retried.
	groups []*carillonv1.DeadLetterGroup
	// latest has failed attempts if there are no groups, because every retry has succeeded.
	latest []*carillonv1.Failure
}

func readTaskFailures(ctx context.Context, c *cmd.Call, res *carillonv1.GetTaskFiguresResponse) (taskFailures, error) {
	task := res.GetTask()
	isSum := task.GetKind() == carillonv1.TaskNameKind_TASK_NAME_KIND_OTHER || task.GetKind() == carillonv1.TaskNameKind_TASK_NAME_KIND_HIDDEN
	if task.GetFigures().GetFailureRate() == 0 || isSum {
		return taskFailures{}, nil
	}
	where := &carillonv1.ExecutionFilter{
		Tenant: task.GetTenant(), Queue: task.GetQueue(), Task: task.GetName(), Since: res.GetPeriod().GetStartTime(), Failing: true,
	}
	grouped, err := c.Client.GroupDeadLetters(ctx, &carillonv1.GroupDeadLettersRequest{Where: where})
	if grouped.GetIncomplete() {
		c.Print.Warnf("only some failing executions were examined; carillon executions groups --count-all examines all of them")
	}
	if err != nil || len(grouped.GetGroups()) > 0 {
		return taskFailures{groups: grouped.GetGroups()}, err
	}
	where.Failing = false
	page, err := c.Client.ListFailuresPage(ctx, &carillonv1.ListFailuresRequest{Where: where, PageSize: maxShownFailures})
	return taskFailures{latest: page.GetFailures()}, err
}

// rows returns a table, or nil if there are no failures.
func (f taskFailures) rows() (rows [][]string) {
	if len(f.groups) > 0 {
		rows = append(rows, []string{"FAILURE GROUP", "RETRYING", "DEAD", "FIRST", "LAST", "LOCATION", "ERROR"})
	}
	for _, g := range f.groups[:min(len(f.groups), maxShownFailures)] {
		rows = append(rows, []string{
			cell.OrDash(g.GetId()), fmt.Sprint(g.GetRetryingCount()), fmt.Sprint(g.GetCount() - g.GetRetryingCount()),
			cell.Time(g.GetFirstTime()), cell.TimeOnDay(g.GetFirstTime(), g.GetLastTime()),
			cell.OrDash(statename.ErrorSource(g.GetErrorType(), g.GetErrorLocation())), cell.Error(g.GetLastError(), g.GetRedacted()),
		})
	}
	if len(f.latest) > 0 {
		rows = append(rows, []string{"LATEST FAILURES", "ATTEMPT", "ENDED", "LOCATION", "ERROR"})
	}
	for _, failure := range f.latest {
		rows = append(rows, []string{
			failure.GetExecutionId(), fmt.Sprint(failure.GetAttempt()), cell.Time(failure.GetTime()),
			cell.OrDash(statename.ErrorSource(failure.GetErrorType(), failure.GetErrorLocation())),
			cell.Error(failure.GetError(), failure.GetRedacted()),
		})
	}
	return rows
}

// noteCommands suggests what to do with the largest group.
func (f taskFailures) noteCommands(c *cmd.Call, task *carillonv1.TaskFigures) error {
	if len(f.groups) == 0 || f.groups[0].GetId() == "" {
		return nil
	}
	if more := len(f.groups) - maxShownFailures; more > 0 {
		c.Print.Warnf("%d more failure groups are not shown; see carillon executions groups --task %s", more, output.ShellWords(task.GetName()))
	}
	filter := strings.Join(append(scopeFlags(c, task), "--group", f.groups[0].GetId()), " ")
	action := "dead-letters requeue"
	if g := f.groups[0]; g.GetRetryingCount() == g.GetCount() {
		action = "executions retry"
	}
	return output.Lines(c.Print.Err, []string{
		"List the first group:      carillon executions list " + filter,
		"Run it again, after a fix: carillon " + action + " " + filter,
	})
}
