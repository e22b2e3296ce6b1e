package executions

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func stepsCommand() *cmd.Command {
	return &cmd.Command{
		Name: "steps", Usage: "Show the steps of a workflow run", ArgsUsage: "RUN",
		Description: "Prints the progress of every step, and then the executions of the steps. RUN is the ID of a run, which\n" +
			"'carillon executions list --job ID' prints, or of an execution of one of its steps.",
		Examples: `# See how far a run is.
			carillon executions steps "$EXECUTION_ID"
			# List the items of one step that failed.
			carillon executions steps "$EXECUTION_ID" --step charge --failed`,
		Flags: []flags.Flag{
			flags.String("step", "List only executions of the step with this `NAME`").Sets("step"),
			flags.Bool("failed", "List only executions that failed permanently or were cancelled"),
			flags.Limit,
		},
		Action: cmd.Read(listSteps), TimeoutPerRequest: true,
	}
}

func listSteps(ctx context.Context, c *cmd.Call) error {
	req := &carillonv1.ListStepsRequest{
		Id: c.Args().First(), Step: c.String("step"), FailedOnly: c.Bool("failed"), PageSize: c.PageSize(),
		Stale: c.Stale, MaxStaleness: c.MaxStaleness,
	}
	first, err := c.Client.ListStepsPage(ctx, req)
	if err != nil {
		return err
	}
	req.PageToken = first.GetNextPageToken()
	all := func(yield func(*carillonv1.Execution, error) bool) {
		for _, e := range first.GetExecutions() {
			if !yield(e, nil) {
				return
			}
		}
		if req.PageToken != "" {
			c.Client.ListSteps(ctx, req)(yield)
		}
	}
	if c.Print.JSON {
		return printStepsJSON(c, first, all)
	}
	run := [][]string{{"run", first.GetRun().GetId()}, {"state", stateText(first.GetRun())}}
	if text := first.GetRun().GetError(); text != "" { // a run that timed out may have no failed step
		run = append(run, []string{"error", cell.FirstLine(text)})
	}
	if err := c.Print.Table(slices.Concat(run, [][]string{nil}, StepRows(first), [][]string{nil})); err != nil {
		return err
	}
	header := []string{"STEP", "ITEM", "STATE", "ATTEMPT", "ID", "RESULT", "ERROR"}
	values := output.Names[*carillonv1.Execution]{Heading: "VALUE", Of: func(e *carillonv1.Execution) (string, bool) {
		return e.GetItemValue(), e.GetItemValue() != ""
	}}
	err = cmd.ListNamed(c, "executions", all, header, values, func(e *carillonv1.Execution) []string {
		return []string{
			e.GetStep(), itemText(e), stateText(e), attemptOf(e, "/"), e.GetId(),
			cell.OrDash(cell.Data(e.GetResult())), cell.Error(e.GetError(), hidesError(e)),
		}
	})
	if err != nil {
		return err
	}
	return showRunError(c.Print.Out, first.GetRun())
}

// printStepsJSON prints all pages as one response. It streams the executions, because a run may have 100,000.
func printStepsJSON(c *cmd.Call, first *carillonv1.ListStepsResponse, all iter.Seq2[*carillonv1.Execution, error]) error {
	list, n, more := output.JSONList{Out: c.Print.Out, Name: "executions"}, 0, false
	for e, err := range all {
		if err != nil {
			return err
		}
		if more = n > 0 && n == c.Int("limit"); more {
			break
		}
		n++
		if err := list.Add(e); err != nil {
			return err
		}
	}
	if err := list.EndWith(&carillonv1.ListStepsResponse{Run: first.GetRun(), Steps: first.GetSteps()}); err != nil {
		return err
	}
	return c.PrintTruncated(more)
}

// StepRows returns the progress of a run as a table with a row for each step.
func StepRows(res *carillonv1.ListStepsResponse) [][]string {
	rows := [][]string{{"STEP", "STATE", "AFTER", "QUEUE", "SUCCEEDED", "ACTIVE", "FAILED", "STARTED", "ENDED", "ERROR"}}
	run := res.GetRun()
	for _, s := range res.GetSteps() {
		rows = append(rows, []string{
			s.GetName(), statename.Of(s.GetState()), cell.OrDash(strings.Join(s.GetAfter(), ",")), s.GetQueue(),
			fmt.Sprintf("%d/%d", s.GetSucceeded(), s.GetItems()), fmt.Sprint(s.GetActive()), fmt.Sprint(s.GetFailed()),
			cell.TimeOnDay(run.GetNominalTime(), s.GetStartTime()), cell.TimeOnDay(run.GetNominalTime(), s.GetFinishTime()),
			cell.Error(s.GetError(), run.GetRedacted() && s.GetFailed() > 0 && s.GetError() == ""),
		})
	}
	return rows
}

// isRun reports whether e is a workflow run.
func isRun(e *carillonv1.Execution) bool { return e.GetStepCount() > 0 }

func itemText(e *carillonv1.Execution) string {
	if e.Item == nil {
		return "-"
	}
	return fmt.Sprint(e.GetItem())
}
