package cli

import (
	"context"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// retryCommands returns executions retry.
func (p *program) retryCommands() []*cli.Command {
	return []*cli.Command{p.clientCommand(cli.Command{
		Name: "retry", Usage: "Retry an execution now instead of after its backoff or snooze", ArgsUsage: "ID",
		Description: "The execution keeps its count of attempts, and pauses still apply. One that is already ready or running\n" +
			"is not changed. To retry a dead letter, use 'carillon dead-letters requeue'.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "idempotency-key", Usage: "Idempotency `KEY` that makes the command safe to repeat (default: random)"},
		},
	}, p.retryExecution)}
}

func (p *program) retryExecution(ctx context.Context, c *call) error {
	e, err := c.client.RetryExecution(ctx, &carillonv1.RetryExecutionRequest{
		Id: c.Args().First(), IdempotencyKey: c.String("idempotency-key"),
	})
	if err != nil {
		return err
	}
	return p.showExecution(c, e)
}

var backlogExamples = map[string]string{
	"carillon executions retry": `# Retry an execution now; 'executions list --state retrying' prints the IDs.
		carillon executions retry "$EXECUTION_ID"`,
	"carillon executions cancel": `# Cancel an execution; 'executions list' prints the IDs.
		carillon executions cancel "$EXECUTION_ID" --reason 'order withdrawn'
		# Count a campaign's unfinished executions in the mail queue, then cancel them.
		carillon executions cancel --queue mail --label campaign=spring --dry-run
		carillon executions cancel --queue mail --label campaign=spring`,
	"carillon jobs delete": `# Delete a job, but only if it is still at version 3.
		carillon jobs delete report --expected-version 3
		# Count the jobs whose ID starts with import-, then delete them.
		carillon jobs delete --prefix import- --dry-run
		carillon jobs delete --prefix import-`,
}
