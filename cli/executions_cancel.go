package cli

import (
	"context"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) cancelCommand() *cli.Command {
	return p.clientCommand(cli.Command{
		Name: "cancel", Usage: "Cancel an execution, or ask its worker to stop if it is running", ArgsUsage: "[ID]",
		Description: "Select one execution by ID, or many with filter flags or --all. A filter starts a task on the server, which\n" +
			"continues if the command is interrupted and leaves executions that are created later alone. Recurring jobs\n" +
			"keep firing; pause or delete them to stop that.",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "reason", Usage: "`TEXT` that records why the execution was cancelled"},
		}, jobFilterFlags("unfinished executions")...),
	}, p.cancelExecution)
}

func (p *program) cancelExecution(ctx context.Context, c *call) error {
	filter, err := readJobFilter(c)
	if err != nil {
		return err
	}
	if filter != nil {
		return p.cancelExecutions(ctx, c, filter)
	}
	e, err := c.client.CancelExecution(ctx, &carillonv1.CancelExecutionRequest{
		Id: c.Args().First(), Reason: c.String("reason"),
	})
	if err != nil {
		return err
	}
	return p.showExecution(c, e)
}

func (p *program) cancelExecutions(ctx context.Context, c *call, filter *carillonv1.JobFilter) error {
	req := &carillonv1.CancelExecutionsRequest{
		Filter: filter, RequestId: c.String("request-id"), DryRun: c.Bool("dry-run"), Reason: c.String("reason"),
	}
	done := doneLabel(c, "cancelled")
	task, err := c.client.CancelExecutions(ctx, req, p.printingProgress(done))
	return p.showResumableTask(c, done, req.RequestId, task, err)
}
