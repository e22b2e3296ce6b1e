// Package jobs implements the jobs, schedule and reconcile commands; fields.go has a job's flags and display. Package cli mounts it. It
// starts no goroutines.
package jobs

import (
	"context"
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/executions"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/jobfiles"
	"github.com/carillon-scheduler/carillon/cli/internal/queues"
	"github.com/carillon-scheduler/carillon/cli/internal/selection"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Command declares the jobs command.
func Command() *cmd.Command {
	return &cmd.Command{
		Name: "jobs", Usage: "Create and manage jobs",
		Description: "A job combines a schedule with a payload. Each time it fires, it enqueues an execution for a worker to run.",
		Examples: `# Create an hourly job, then see how it ran.
			carillon jobs create --id report --every 1h
			carillon jobs history report`,
		Sections: []cmd.Section{
			{Heading: "manage jobs:", Names: "create list get update put delete"},
			{Heading: "control runs:", Names: "trigger wait pause resume signal backfill cancel-backfill"},
			{Heading: "inspect runs:", Names: "explain history occurrences upcoming load"},
			{Heading: "copy jobs in bulk:", Names: "import export"},
		},
		Subcommands: withSuggestions([]*cmd.Command{
			createCommand(),
			{
				Name: "get", Usage: "Show a job", ArgsUsage: "ID",
				Examples: `# Show a job and its next fire times as JSON.
					carillon jobs get report -o json`,
				Action: cmd.Read(getJob),
			},
			explainCommand(),
			listJobsCommand(),
			updateCommand(),
			putCommand(),
			{
				Name: "pause", Usage: "Pause a job: stop it from firing and hold back its ready executions", ArgsUsage: "ID",
				Examples: `# Pause for two hours and skip the occurrences missed meanwhile.
					carillon jobs pause report --until 2h --resume none --reason 'database migration'`,
				Flags:  append(queues.PauseFlags, flags.ExpectedVersion),
				Action: cmd.Remote(pauseJob),
			},
			{
				Name: "resume", Usage: "Resume a paused job", ArgsUsage: "ID",
				Examples: `# Resume and run only the latest missed occurrence.
					carillon jobs resume report --rule latest`,
				Flags: []flags.Flag{
					queues.PauseRuleFlag, flags.ExpectedVersion, flags.Bool("dry-run", "Only show how many missed occurrences would run or be skipped"),
				},
				Action: cmd.Remote(resumeJob),
			},
			deleteCommand(),
			{
				Name: "trigger", Usage: "Run a job now, in addition to its schedule", ArgsUsage: "ID",
				Description: "A one-shot job that has not run yet is refused. To run it early, use 'carillon jobs update ID --in 0s'.",
				Examples: `# Run a job now; repeating the command does not run it twice.
					carillon jobs trigger report --idempotency-key release-42`,
				Flags:  []flags.Flag{flags.IdempotencyKey},
				Action: cmd.Remote(triggerJob),
			},
			signalCommand(),
			historyCommand(),
			occurrencesCommand(),
			backfillCommand(),
			cancelBackfillCommand(),
			jobfiles.ImportCommand(),
			jobfiles.ExportCommand(),
			waitCommand(),
			upcomingCommand(),
			loadCommand(),
		}),
	}
}

func getJob(ctx context.Context, c *cmd.Call) error {
	job, err := c.Client.GetJob(ctx, &carillonv1.GetJobRequest{
		Id: c.Args().First(), Tenant: c.Tenant, Stale: c.Stale, MaxStaleness: c.MaxStaleness,
		WithSummary: !c.Print.JSON, // the JSON has all its parts
	})
	if err := showJob(c, job, err); err != nil {
		return err
	}
	return executions.PrintBlockers(c, c.Print.Out, &carillonv1.ExplainJobRequest{Id: job.GetId(), Tenant: c.Tenant})
}

func pauseJob(ctx context.Context, c *cmd.Call) error {
	opts, err := queues.ReadPause(c.Context)
	if err != nil {
		return err
	}
	job, err := c.Client.PauseJob(ctx, &carillonv1.PauseJobRequest{
		Id: c.Args().First(), Tenant: c.Tenant, Reason: opts.Reason, PausedBy: opts.By, Until: opts.Until,
		ResumeRule: opts.Resume, ExpectedVersion: c.Uint64("expected-version"),
	})
	return showJob(c, job, err)
}

func resumeJob(ctx context.Context, c *cmd.Call) error {
	rule, err := flags.ReadEnum[carillonv1.CatchUp](c.Context, "rule")
	if err != nil {
		return err
	}
	if c.Bool("dry-run") {
		return previewResume(ctx, c, rule)
	}
	job, err := c.Client.ResumeJob(ctx, &carillonv1.ResumeJobRequest{
		Id: c.Args().First(), Tenant: c.Tenant, ExpectedVersion: c.Uint64("expected-version"), ResumeRule: rule,
	})
	return showJob(c, job, err)
}

func triggerJob(ctx context.Context, c *cmd.Call) error {
	id, err := c.Client.TriggerJob(ctx, &carillonv1.TriggerJobRequest{
		Id: c.Args().First(), Tenant: c.Tenant, IdempotencyKey: c.String("idempotency-key"),
	})
	if err != nil {
		return err
	}
	return c.Print.Message(&carillonv1.TriggerJobResponse{ExecutionId: id}, [][]string{{"execution", id}})
}

func deleteCommand() *cmd.Command {
	return &cmd.Command{
		Name: "delete", Usage: "Delete a job and cancel its pending executions", ArgsUsage: "[ID]",
		Description: "Select one job by ID, or many with filter flags or --all. A filter starts a task on the server, which\n" +
			"continues if the command is interrupted and leaves jobs that are created later alone.",
		Examples: `# Delete a job, but only if it is still at version 3.
			carillon jobs delete report --expected-version 3
			# Count the jobs whose ID starts with import-, then delete them.
			carillon jobs delete --prefix import- --dry-run
			carillon jobs delete --prefix import-`,
		Flags:  append([]flags.Flag{flags.ExpectedVersion}, selection.JobFilterFlags("jobs")...),
		Action: cmd.Remote(deleteJob),
	}
}

func deleteJob(ctx context.Context, c *cmd.Call) error {
	filter, err := selection.ReadJobFilter(c)
	if err != nil {
		return err
	}
	if filter != nil {
		return deleteJobs(ctx, c, filter)
	}
	job, err := c.Client.DeleteJob(ctx, &carillonv1.DeleteJobRequest{
		Id: c.Args().First(), Tenant: c.Tenant, ExpectedVersion: c.Uint64("expected-version"),
	})
	return showJob(c, job, err)
}

func deleteJobs(ctx context.Context, c *cmd.Call, filter *carillonv1.JobFilter) error {
	if c.IsSet("expected-version") {
		return c.Usagef("--expected-version applies to one job; give its ID instead of a filter")
	}
	req := &carillonv1.DeleteJobsRequest{Filter: filter, RequestId: c.String("request-id"), DryRun: c.Bool("dry-run")}
	done := selection.DoneLabel(c, "deleted")
	task, err := c.Client.DeleteJobs(ctx, req, selection.PrintingProgress(c, done))
	return selection.ShowResumableTask(c, done, req.RequestId, task, err)
}

// previewResume prints what resuming a job would do.
func previewResume(ctx context.Context, c *cmd.Call, rule carillonv1.CatchUp) error {
	res, err := c.Client.PreviewResume(ctx, &carillonv1.PreviewResumeRequest{
		Id: c.Args().First(), Tenant: c.Tenant, ResumeRule: rule,
	})
	if err != nil {
		return err
	}
	rows := [][]string{{"would run", fmt.Sprint(res.GetFired())}, {"ready", fmt.Sprint(res.GetHeld())}}
	for _, skipped := range res.GetSkipped() {
		rows = append(rows, []string{cell.SkipReason(skipped.GetWhy()), fmt.Sprint(skipped.GetCount())})
	}
	if res.GetIsMore() {
		rows = append(rows, []string{"more", "yes: there are more than were counted"})
	}
	if len(res.GetStoppedBy()) > 0 {
		rows = append(rows, []string{"still stopped by", strings.Join(res.GetStoppedBy(), ", ")})
	}
	return c.Print.Message(res, rows)
}
