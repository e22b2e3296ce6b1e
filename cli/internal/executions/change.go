package executions

import (
	"context"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/selection"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// bulkFlags returns the flags of a command that changes one execution or many.
func bulkFlags(what string, own ...flags.Flag) []flags.Flag {
	return selection.Flags(append(own, selection.TaskFlags(what)...)...)
}

// readBulkFilter returns the filter given with bulkFlags, or nil if the command was given an ID.
func readBulkFilter(c *cmd.Call) (*carillonv1.ExecutionFilter, error) {
	switch isBulk, err := selection.IsBulk(c); {
	case err != nil:
		return nil, err
	case isBulk:
		return selection.Read(c)
	case c.Bool("dry-run") || c.IsSet("request-id"):
		return nil, c.Usagef("--dry-run and --request-id need a filter or --all instead of an ID")
	}
	return nil, nil
}

func cancelCommand() *cmd.Command {
	return &cmd.Command{
		Name: "cancel", Usage: "Cancel an execution, or ask its worker to stop if it is running", ArgsUsage: "[ID]",
		Description: "Select one execution by ID, or many with filter flags or --all. A filter starts a task on the server, which\n" +
			"continues if the command is interrupted and leaves executions that are created later alone. Recurring jobs\n" +
			"keep firing; pause or delete them to stop that.\n\n" +
			"If the job has a --cleanup-timeout, its handler may first run further durable steps, for at most that long.",
		Examples: `# Cancel an execution; 'executions list' prints the IDs.
			carillon executions cancel "$EXECUTION_ID" --reason 'order withdrawn'
			# Count a campaign's unfinished executions in the mail queue, then cancel them.
			carillon executions cancel --queue mail --label campaign=spring --dry-run
			carillon executions cancel --queue mail --label campaign=spring
			# Stop retrying the executions of a group that 'executions groups' has shown.
			carillon executions cancel --group 6a38060690b5112f`,
		Sections: selection.Sections("task queue group all dry-run reason"),
		Flags: bulkFlags("unfinished executions",
			flags.String("reason", "`TEXT` that records why the execution was cancelled").AllowEmpty(),
			flags.Bool("skip-cleanup", "Give the handler no time to clean up, and cancel the cleanup steps of a workflow run; needs an ID"),
		),
		Action: cmd.Remote(cancelExecution),
	}
}

func cancelExecution(ctx context.Context, c *cmd.Call) error {
	filter, err := readBulkFilter(c)
	if err != nil {
		return err
	}
	if filter != nil && c.Bool("skip-cleanup") {
		return c.Usagef("--skip-cleanup needs the ID of an execution, not a filter")
	}
	if filter != nil {
		return cancelExecutions(ctx, c, filter)
	}
	e, err := c.Client.CancelExecution(ctx, &carillonv1.CancelExecutionRequest{
		Id: c.Args().First(), Reason: c.String("reason"), SkipCleanup: c.Bool("skip-cleanup"),
	})
	if err != nil {
		return err
	}
	return Show(c, e)
}

func cancelExecutions(ctx context.Context, c *cmd.Call, filter *carillonv1.ExecutionFilter) error {
	req := &carillonv1.CancelExecutionsRequest{
		Where: filter, All: c.Bool("all"), RequestId: c.String("request-id"), DryRun: c.Bool("dry-run"), Reason: c.String("reason"),
	}
	done := selection.DoneLabel(c, "cancelled")
	task, err := c.Client.CancelExecutions(ctx, req, selection.PrintingProgress(c, done))
	return selection.ShowResumableTask(c, done, req.RequestId, task, err)
}

func retryCommand() *cmd.Command {
	return &cmd.Command{
		Name: "retry", Usage: "Retry an execution now instead of after its backoff or snooze", ArgsUsage: "[ID]",
		Description: "Select one execution by ID, or many with filter flags or --all.\n\n" +
			"The execution keeps its count of attempts, and pauses still apply. One that is already ready or running\n" +
			"is not changed. To retry a dead letter, use 'carillon dead-letters requeue'.\n\n" +
			"It does not end a durable sleep or wait: the handler runs, and is suspended again. Filters leave such\n" +
			"executions alone.",
		Examples: `# Retry an execution now; 'executions list --state retrying' prints the IDs.
			carillon executions retry "$EXECUTION_ID"
			# After deploying a fix, retry a task's failed executions without waiting for their backoff.
			carillon executions retry --task send_mail --failing`,
		Sections: selection.Sections("task queue group all dry-run"),
		Flags:    bulkFlags("retries", flags.IdempotencyKey),
		Action:   cmd.Remote(retryExecution),
	}
}

func retryExecution(ctx context.Context, c *cmd.Call) error {
	filter, err := readBulkFilter(c)
	if err != nil {
		return err
	}
	if filter != nil {
		return retryExecutions(ctx, c, filter)
	}
	e, err := c.Client.RetryExecution(ctx, &carillonv1.RetryExecutionRequest{
		Id: c.Args().First(), IdempotencyKey: c.String("idempotency-key"),
	})
	if err != nil {
		return err
	}
	return Show(c, e)
}

func retryExecutions(ctx context.Context, c *cmd.Call, filter *carillonv1.ExecutionFilter) error {
	if c.IsSet("idempotency-key") {
		return c.Usagef("--idempotency-key needs the ID of an execution; with a filter, use --request-id")
	}
	req := &carillonv1.RetryExecutionsRequest{
		Where: filter, All: c.Bool("all"), RequestId: c.String("request-id"), DryRun: c.Bool("dry-run"),
	}
	done := selection.DoneLabel(c, "retried")
	task, err := c.Client.RetryExecutions(ctx, req, selection.PrintingProgress(c, done))
	return selection.ShowResumableTask(c, done, req.RequestId, task, err)
}
