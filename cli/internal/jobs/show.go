package jobs

import (
	"context"
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/executions"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func listJobsCommand() *cmd.Command {
	return &cmd.Command{
		Name: "list", Usage: "List jobs",
		Examples: `# List the billing team's paused jobs.
			carillon jobs list --state paused --label team=billing
			# List the recurring jobs with their next run and last outcome.
			carillon jobs list --recurring
			# Find jobs by their key, their task or a part of their command.
			carillon jobs list --search account-42`,
		Flags: []flags.Flag{
			flags.String("search", "List only jobs whose ID, key, task, or crontab command or file contains `TEXT`, ignoring case").Sets("search"),
			flags.String("queue", "List only jobs in this `QUEUE`"),
			flags.String("state", "List only jobs in this `STATE`: active, paused, exhausted (no occurrences left) or deleted"),
			flags.String("prefix", "List only jobs whose ID starts with `PREFIX`"),
			flags.Labels("List only jobs with this label: `KEY=VALUE`, or KEY for any value; repeatable"),
			flags.Bool("recurring", "List only jobs with an interval or cron schedule"),
			flags.Bool("newest-first", "List the most recently created job first, as far back as events are kept").Sets("newest_first"),
			flags.Limit,
		},
		Action: cmd.Read(listJobs),
	}
}

func listJobs(ctx context.Context, c *cmd.Call) error {
	state, err := flags.ReadEnum[carillonv1.JobState](c.Context, "state")
	if err != nil {
		return err
	}
	req := &carillonv1.ListJobsRequest{
		Tenant: c.Tenant, Queue: c.String("queue"), State: state, IdPrefix: c.String("prefix"),
		Recurring: c.Bool("recurring"), NewestFirst: c.Bool("newest-first"), Search: c.String("search"), WithSummary: true,
		Label: c.StringSlice("label"), PageSize: c.PageSize(), WithLastRun: true, Stale: c.Stale, MaxStaleness: c.MaxStaleness,
	}
	jobs := c.Client.ListJobs(ctx, req)
	if req.Search != "" {
		jobs = searchJobs(ctx, c, req)
	}
	names := output.Names[*carillonv1.Job]{Heading: "NAME", Of: func(j *carillonv1.Job) (string, bool) {
		return cell.JobName(j.GetSummary(), j.GetId())
	}}
	header := []string{"ID", "QUEUE", "STATE", "SCHEDULE", "NEXT", "RUNS", "LAST RUN"}
	states := executions.NewStates(c)
	return cmd.ListNamed(c, "jobs", jobs, header, names, func(j *carillonv1.Job) []string {
		return []string{
			j.GetId(), cell.OrDash(j.GetQueue()), jobStateText(j), scheduleText(j.GetSchedule()),
			cell.Time(j.GetNextTime()), runsText(j), lastRunCell(j.GetLastRun(), states),
		}
	})
}

// lastRunCell formats the state of a job's last run.
func lastRunCell(r *carillonv1.LastRun, states *executions.States) string {
	switch {
	case r == nil:
		return "-"
	case r.GetRemovedTime() != nil:
		return statename.Of(r.GetRemovedState())
	case r.GetRemoved():
		return "unknown"
	case r.GetStartTime() == nil:
		return statename.Of(r.GetState()) + " (never started)"
	}
	return states.Text(r.GetExecutionId(), r.GetState(), r.GetError())
}

// showJob prints the job that a call returned, or returns the call's error.
func showJob(c *cmd.Call, job *carillonv1.Job, err error) error {
	if err != nil {
		return err
	}
	return c.Print.Message(job, append(cell.NameRows(job.GetSummary(), job.GetId()), jobRows(c, job)...))
}

// runsText formats a recurring job's run count. It returns "-" for a one-shot job.
func runsText(j *carillonv1.Job) string {
	if j.GetSchedule().GetEvery() == nil && j.GetSchedule().GetCron() == nil {
		return "-"
	}
	return fmt.Sprint(j.GetRuns())
}

// jobStateText formats a job's state, followed by any queue, tenant or rule pauses that apply to it.
func jobStateText(j *carillonv1.Job) string {
	var stops []string
	for _, stop := range j.GetStoppedBy() {
		kind, name, _ := strings.Cut(stop, ":")
		if kind == "rule" {
			stops = append(stops, "pause "+name)
		} else {
			stops = append(stops, kind+" paused")
		}
	}
	text := statename.Of(j.GetState())
	if len(stops) > 0 {
		text += " (" + strings.Join(stops, ", ") + ")"
	}
	return text
}

// lastRunText formats a job's last run: its time, its verdict, the execution's state if that differs, and its error.
func lastRunText(r *carillonv1.LastRun, states *executions.States) string {
	switch {
	case r == nil:
		return ""
	case r.GetRemovedTime() != nil:
		return cell.Time(r.GetRemovedTime()) + "  " + statename.Of(r.GetRemovedState()) + "; its details are no longer kept"
	case r.GetRemoved():
		return "unknown: its history has passed the retention period"
	}
	text := cell.Time(r.GetTime())
	if r.GetLocal() != text {
		text += "  " + r.GetLocal()
	}
	verdict, state := statename.Of(r.GetVerdict()), states.Text(r.GetExecutionId(), r.GetState(), r.GetError())
	if text += "  " + verdict; state != verdict {
		text += ", " + state
	}
	if r.GetError() != "" {
		text += ": " + cell.FirstLine(r.GetError())
	}
	return text
}
