package cli

import (
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) jobsCommand() *cli.Command {
	return &cli.Command{
		Name: "jobs", Usage: "Create and manage jobs",
		Description: "A job combines a schedule with a payload. Each time it fires, it enqueues an execution for a worker to run.",
		Subcommands: slices.Concat([]*cli.Command{
			p.createCommand(),
			p.readCommand(cli.Command{Name: "get", Usage: "Show a job", ArgsUsage: "ID"}, p.getJob),
			p.listJobsCommand(),
			p.updateCommand(),
			p.putCommand(),
			p.clientCommand(cli.Command{
				Name: "pause", Usage: "Pause a job: stop it from firing and hold back its ready executions", ArgsUsage: "ID",
				Flags: append(pauseFlags(), expectedFlag()),
			}, p.pauseJob),
			p.clientCommand(cli.Command{
				Name: "resume", Usage: "Resume a paused job", ArgsUsage: "ID",
				Flags: []cli.Flag{
					ruleFlag(), expectedFlag(), &cli.BoolFlag{Name: "dry-run", Usage: "Only show how many missed occurrences would run or be skipped"},
				},
			}, p.resumeJob),
			p.deleteCommand(),
			p.clientCommand(cli.Command{
				Name: "trigger", Usage: "Run a job now, in addition to its schedule", ArgsUsage: "ID",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "idempotency-key", Usage: "Idempotency `KEY` that makes the command safe to repeat (default: random)"},
				},
			}, p.triggerJob),
			p.readCommand(cli.Command{
				Name: "history", Usage: "Show a job's executions, attempts and skipped occurrences", ArgsUsage: "ID",
				Flags: []cli.Flag{limitFlag()},
			}, p.jobHistory),
			p.occurrencesCommand(), p.backfillCommands()[0], p.backfillCommands()[1],
			p.importCommand(),
			p.exportCommand(),
		}, p.waitCommands(), p.upcomingCommands(), p.loadCommands()),
	}
}

func (p *program) getJob(ctx context.Context, c *call) error {
	job, err := c.client.GetJob(ctx, &carillonv1.GetJobRequest{Id: c.Args().First(), Tenant: c.tenant, Stale: c.stale, MaxStaleness: c.maxStaleness})
	return p.showJob(c, job, err)
}

func (p *program) pauseJob(ctx context.Context, c *call) error {
	opts, err := readPause(c.Context)
	if err != nil {
		return err
	}
	job, err := c.client.PauseJob(ctx, &carillonv1.PauseJobRequest{
		Id: c.Args().First(), Tenant: c.tenant, Reason: opts.reason, PausedBy: opts.by, Until: opts.until,
		ResumeRule: opts.resume, ExpectedVersion: c.Uint64("expected-version"),
	})
	return p.showJob(c, job, err)
}

func (p *program) resumeJob(ctx context.Context, c *call) error {
	rule, err := catchUpFlag(c.Context, "rule")
	if err != nil {
		return err
	}
	if c.Bool("dry-run") {
		return p.previewResume(ctx, c, rule)
	}
	job, err := c.client.ResumeJob(ctx, &carillonv1.ResumeJobRequest{
		Id: c.Args().First(), Tenant: c.tenant, ExpectedVersion: c.Uint64("expected-version"), ResumeRule: rule,
	})
	return p.showJob(c, job, err)
}

func (p *program) triggerJob(ctx context.Context, c *call) error {
	id, err := c.client.TriggerJob(ctx, &carillonv1.TriggerJobRequest{
		Id: c.Args().First(), Tenant: c.tenant, IdempotencyKey: c.String("idempotency-key"),
	})
	if err != nil {
		return err
	}
	return c.print.message(&carillonv1.TriggerJobResponse{ExecutionId: id}, func() [][]string {
		return [][]string{{"execution", id}}
	})
}
