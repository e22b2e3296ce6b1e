package activity

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxShownSlowRuns is how many of the slowest runs the table has.
const maxShownSlowRuns = 5

func getTask(ctx context.Context, c *cmd.Call) error {
	window, err := flags.ReadDuration(c.Context, "window")
	if err != nil {
		return err
	}
	req := &carillonv1.GetTaskFiguresRequest{Task: c.Args().First(), Tenant: c.Tenant, Queue: c.String("queue"), Window: window}
	res, err := c.Client.GetTaskFigures(ctx, req)
	if err != nil {
		return err
	}
	failures, err := readTaskFailures(ctx, c, res)
	if err != nil { // the figures are still of use, for example to a caller who may not read errors
		c.Print.Warnf("the task's failures could not be read: %v", err)
	}
	warnOfGaps(c, res.GetPeriod())
	task := res.GetTask()
	if task.GetLastRunTime() == nil {
		c.Print.Warnf("no runs of this task were found; carillon tasks list --window 7d shows the names that you may read")
	}
	if c.Print.JSON {
		return printTaskJSON(c, res, failures)
	}
	tables := [][][]string{taskHeading(res), comparisonRows(task), failures.rows(), slowRunRows(res.GetSlowestRuns())}
	if err := c.Print.Message(res, slices.DeleteFunc(tables, func(rows [][]string) bool { return len(rows) < 2 })...); err != nil {
		return err
	}
	return failures.noteCommands(c, task)
}

// printTaskJSON prints the fields of the response, and those of the failures as "groups" and "failures".
func printTaskJSON(c *cmd.Call, res *carillonv1.GetTaskFiguresResponse, failures taskFailures) error {
	fields := map[string]json.RawMessage{}
	for _, m := range []proto.Message{
		res, &carillonv1.GroupDeadLettersResponse{Groups: failures.groups}, &carillonv1.ListFailuresResponse{Failures: failures.latest},
	} {
		line, err := output.JSONLine(m)
		if err != nil {
			return err
		}
		if err := json.Unmarshal(line, &fields); err != nil {
			return fmt.Errorf("encode response: %w", err)
		}
	}
	return c.Print.Report(fields)
}

func taskHeading(res *carillonv1.GetTaskFiguresResponse) [][]string {
	task := res.GetTask()
	rows := [][]string{
		{"task", task.GetName()}, {"tenant", task.GetTenant()}, {"queue", cell.OrDash(task.GetQueue())},
		{"since", cell.Time(res.GetPeriod().GetStartTime())}, {"last run", cell.Time(task.GetLastRunTime())},
	}
	for _, p := range task.GetProblems() {
		rows = append(rows, []string{"problem", fmt.Sprintf("%s since about %s: %s", problemName(p), cell.Time(p.GetSince()), p.GetSummary())})
	}
	return rows
}

// comparisonRows has a column for the window and one for the period before it.
func comparisonRows(task *carillonv1.TaskFigures) [][]string {
	labels := []string{
		"runs", "succeeded", "failures", "  errors", "  timed out", "  lost", "retried", "dead", "cancelled", "snoozed",
		"run time p50, p95, max", "waiting time p50, p95, max",
	}
	column := func(f *carillonv1.RunFigures) []string {
		return []string{
			fmt.Sprint(f.GetRuns()), fmt.Sprint(f.GetSucceeded()), failureCell(f), fmt.Sprint(f.GetFailed()), fmt.Sprint(f.GetTimedOut()),
			fmt.Sprint(f.GetLost()), fmt.Sprint(f.GetRetried()), fmt.Sprint(f.GetDead()), fmt.Sprint(f.GetCancelled()), fmt.Sprint(f.GetSnoozed()),
			strings.Join(durationCells(f.GetRunTime()), ", "), strings.Join(durationCells(f.GetWaitTime()), ", "),
		}
	}
	window, previous := column(task.GetFigures()), column(task.GetPrevious())
	rows := [][]string{{"FIGURE", "WINDOW", "PERIOD BEFORE"}}
	for i, label := range labels {
		rows = append(rows, []string{label, window[i], previous[i]})
	}
	return rows
}

func slowRunRows(runs []*carillonv1.SlowRun) [][]string {
	rows := [][]string{{"SLOWEST RUNS", "ATTEMPT", "RUN TIME", "OUTCOME", "ENDED"}}
	for _, run := range runs[:min(len(runs), maxShownSlowRuns)] {
		rows = append(rows, []string{
			run.GetExecutionId(), fmt.Sprint(run.GetAttempt()), cell.Duration(run.GetRunTime()), statename.Of(run.GetOutcome()),
			cell.Time(run.GetEndTime()),
		})
	}
	return rows
}
