package cli

import (
	"context"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) deleteCommand() *cli.Command {
	return p.clientCommand(cli.Command{
		Name: "delete", Usage: "Delete a job and cancel its pending executions", ArgsUsage: "[ID]",
		Description: "Select one job by ID, or many with filter flags or --all. A filter starts a task on the server, which\n" +
			"continues if the command is interrupted and leaves jobs that are created later alone.",
		Flags: append([]cli.Flag{expectedFlag()}, jobFilterFlags("jobs")...),
	}, p.deleteJob)
}

func (p *program) deleteJob(ctx context.Context, c *call) error {
	filter, err := readJobFilter(c)
	if err != nil {
		return err
	}
	if filter != nil {
		return p.deleteJobs(ctx, c, filter)
	}
	job, err := c.client.DeleteJob(ctx, &carillonv1.DeleteJobRequest{
		Id: c.Args().First(), Tenant: c.tenant, ExpectedVersion: c.Uint64("expected-version"),
	})
	return p.showJob(c, job, err)
}

func (p *program) deleteJobs(ctx context.Context, c *call, filter *carillonv1.JobFilter) error {
	if c.IsSet("expected-version") {
		return usage(c.Context, "--expected-version applies to one job; give its ID instead of a filter")
	}
	req := &carillonv1.DeleteJobsRequest{Filter: filter, RequestId: c.String("request-id"), DryRun: c.Bool("dry-run")}
	done := doneLabel(c, "deleted")
	task, err := c.client.DeleteJobs(ctx, req, p.printingProgress(done))
	return p.showResumableTask(c, done, req.RequestId, task, err)
}
