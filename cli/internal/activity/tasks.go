package activity

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxListedTasks is the most that the API returns.
const maxListedTasks = 1000

// TasksCommand declares the tasks commands.
func TasksCommand() *cmd.Command {
	window := flags.String("window", "Look back this `DURATION`, from 1m to 7d").DefaultText("1h")
	queue := flags.String("queue", "Count only runs in this `QUEUE`")
	return &cmd.Command{
		Name: "tasks", Usage: "See which tasks fail or have become slower",
		Description: "A task is a handler or, for jobs without one, a command or a recurring job. To create jobs, see carillon jobs.",
		Examples: `# Show the last hour of every task, starting with those that need attention.
			carillon tasks list
			# Show one task's failures and slowest runs.
			carillon tasks get mail.send`,
		Subcommands: []*cmd.Command{
			{
				Name: "list", Usage: "List the runs, failures, run times and waiting times of each task",
				Description: "Tasks that have begun to fail or have become slower come first, and the column PROBLEM says so. FAILED counts the\n" +
					"attempts that failed, timed out or were lost, and DEAD those of them that were not retried.",
				Examples: `# Show the last hour.
					carillon tasks list
					# Show the last day of every tenant.
					carillon tasks list --window 24h --all-tenants`,
				Flags: []flags.Flag{
					window, queue, flags.Bool("all-tenants", "List every tenant that you may read, instead of only --tenant"),
					flags.Int("limit", "Print at most `N` tasks, up to 1000; 0 means 1000").Default(100),
				},
				Action: cmd.Remote(listTasks),
			},
			{
				Name: "get", ArgsUsage: "TASK", Usage: "Show a task's figures, its failures by location and its slowest runs",
				Examples: `# Show the last hour.
					carillon tasks get mail.send
					# Print the last week in steps of 6 hours.
					carillon tasks get mail.send --window 7d -o json`,
				Flags:  []flags.Flag{window, queue},
				Action: cmd.Remote(getTask),
			},
		},
	}
}

func listTasks(ctx context.Context, c *cmd.Call) error {
	window, err := flags.ReadDuration(c.Context, "window")
	if err != nil {
		return err
	}
	req := &carillonv1.ListTaskFiguresRequest{Tenant: c.Tenant, Queue: c.String("queue"), Window: window, Limit: maxListedTasks}
	if limit := c.Int("limit"); limit != 0 {
		req.Limit = int32(min(max(limit, -1), maxListedTasks+1)) // the server rejects both extremes
	}
	if c.Bool("all-tenants") {
		req.Tenant = ""
	}
	res, err := c.Client.ListTaskFigures(ctx, req)
	if err != nil {
		return err
	}
	if err := c.Print.Message(res, taskRows(res.GetTasks(), c.Bool("all-tenants"))); err != nil {
		return err
	}
	warnOfGaps(c, res.GetPeriod())
	if res.GetOmitted() > 0 {
		c.Print.Warnf("%d more tasks are not shown; raise --limit or select a --queue", res.GetOmitted())
	}
	if c.Print.JSON {
		return nil
	}
	return noteNextSteps(c, res)
}

func taskRows(tasks []*carillonv1.TaskFigures, withTenant bool) [][]string {
	rows := [][]string{{"TENANT", "TASK", "QUEUE", "RUNS", "FAILED", "DEAD", "RUN P50", "P95", "MAX", "WAIT P50", "P95", "MAX", "PROBLEM"}}
	for _, task := range tasks {
		f := task.GetFigures()
		var problems []string
		for _, p := range task.GetProblems() {
			problems = append(problems, problemName(p))
		}
		rows = append(rows, slices.Concat(
			[]string{cell.OrDash(task.GetTenant()), cell.FirstLine(task.GetName()), cell.OrDash(task.GetQueue())},
			[]string{fmt.Sprint(f.GetRuns()), failureCell(f), fmt.Sprint(f.GetDead())},
			durationCells(f.GetRunTime()), durationCells(f.GetWaitTime()), []string{cell.OrDash(strings.Join(problems, ", "))},
		))
	}
	if !withTenant {
		for i := range rows {
			rows[i] = rows[i][1:]
		}
	}
	return rows
}

// noteNextSteps describes the first few problems, each with the command that leads to its cause.
func noteNextSteps(c *cmd.Call, res *carillonv1.ListTaskFiguresResponse) error {
	const maxDescribed = 5
	tasks := res.GetTasks()
	if len(tasks) == 0 {
		since := cell.Time(res.GetPeriod().GetStartTime())
		return c.Print.Notef("No run has ended since %s. To look further back, use --window 24h or 7d.", since)
	}
	for _, task := range tasks[:min(len(tasks), maxDescribed)] {
		var summaries []string
		for _, p := range task.GetProblems() {
			summaries = append(summaries, p.GetSummary())
		}
		if len(summaries) == 0 || task.GetTenant() == "" {
			continue
		}
		err := c.Print.Notef("%s: %s. See: %s", cell.FirstLine(task.GetName()), strings.Join(summaries, "; "), suggestGet(c, task))
		if err != nil {
			return err
		}
	}
	if slices.ContainsFunc(tasks, func(t *carillonv1.TaskFigures) bool {
		return t.GetKind() == carillonv1.TaskNameKind_TASK_NAME_KIND_HIDDEN
	}) {
		return c.Print.Notef("The names of handlers and commands are hidden, because you may not read payloads.")
	}
	return nil
}

// suggestGet returns the command that shows the same runs as a row of the list.
func suggestGet(c *cmd.Call, task *carillonv1.TaskFigures) string {
	words := append([]string{"tasks get"}, scopeFlags(c, task)...)
	if c.IsSet("window") {
		words = append(words, "--window", output.ShellWords(c.String("window")))
	}
	return output.Suggest(strings.Join(words, " "), task.GetName())
}

// scopeFlags returns the flags with which another command selects a task's tenant and queue.
func scopeFlags(c *cmd.Call, task *carillonv1.TaskFigures) (words []string) {
	if c.IsSet("tenant") || c.IsSet("all-tenants") {
		words = append(words, "--tenant", output.ShellWords(task.GetTenant()))
	}
	if task.GetQueue() != "" {
		words = append(words, "--queue", output.ShellWords(task.GetQueue()))
	}
	return words
}

func warnOfGaps(c *cmd.Call, period *carillonv1.TaskPeriod) {
	for _, gap := range period.GetGaps() {
		c.Print.Warnf("runs from %s to %s may be missing, because %s",
			cell.Time(gap.GetStartTime()), cell.Time(gap.GetEndTime()), gap.GetSummary())
	}
}

func problemName(p *carillonv1.TaskProblem) string {
	return strings.ToUpper(strings.ReplaceAll(statename.Of(p.GetKind()), "-", " "))
}

// failureCell formats the number of failed, timed-out and lost runs with their rate.
func failureCell(f *carillonv1.RunFigures) string {
	n, percent := f.GetFailed()+f.GetTimedOut()+f.GetLost(), 100*f.GetFailureRate()
	switch {
	case n == 0:
		return "0"
	case percent < 1:
		return fmt.Sprintf("%d (<1%%)", n)
	}
	return fmt.Sprintf("%d (%.0f%%)", n, percent)
}

func durationCells(d *carillonv1.DurationFigures) []string {
	return []string{cell.Duration(d.GetP50()), cell.Duration(d.GetP95()), cell.Duration(d.GetMax())}
}
