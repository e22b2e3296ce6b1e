// Package executions implements the executions and dead-letters commands. Package cli mounts it, and other groups use it to list, show and
// wait for executions. It starts no goroutines.
package executions

import (
	"context"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/selection"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Command declares the executions command.
func Command() *cmd.Command {
	return &cmd.Command{
		Name: "executions", Usage: "Inspect, retry and cancel executions",
		Description: "An execution is one run of a job, including its retries.",
		Examples: `# List the executions that are running now.
			carillon executions list --state running`,
		Sections: []cmd.Section{
			{Heading: "inspect:", Names: "list get logs groups failures wait"},
			{Heading: "retry and cancel:", Names: "retry cancel"},
			{Heading: "workflows and durable steps:", Names: "steps journal signal"},
		},
		Subcommands: []*cmd.Command{
			{
				Name: "get", Usage: "Show an execution and its attempts", ArgsUsage: "ID",
				Examples: `# Show the attempts and result of an execution; 'executions list' prints the IDs.
					carillon executions get "$EXECUTION_ID"`,
				Action: cmd.Read(getExecution),
			},
			{
				Name: "list", Usage: "List executions",
				Description: "The table has the unfinished executions first, and then the finished ones with the latest first. RAN is\n" +
					"the run time of the last attempt. With --sequence-key, the unfinished ones are in the order of their sequence.",
				Examples: `# List the executions in the mail queue that are waiting for a retry.
					carillon executions list --queue mail --state retrying
					# List the latest runs of one task.
					carillon executions list --task send_mail
					# List the executions that sleep, or wait for a signal or a child.
					carillon executions list --suspended
					# List what became a dead letter in the last 12 hours, the latest first.
					carillon executions list --state dead --since 12h --newest-first`,
				Sections: selection.Sections("task job queue state since limit"),
				Flags:    selection.Flags(NewestFirstFlag, flags.Limit),
				Action:   cmd.Read(listExecutions),
			},
			stepsCommand(),
			journalCommand(),
			logsCommand(),
			signalCommand(),
			cancelCommand(),
			retryCommand(),
			waitExecutionCommand(),
			failuresCommand(),
			groupsCommand(),
		},
	}
}

func getExecution(ctx context.Context, c *cmd.Call) error {
	e, err := c.Client.GetExecution(ctx, &carillonv1.GetExecutionRequest{
		Id: c.Args().First(), Stale: c.Stale, MaxStaleness: c.MaxStaleness, WithSummary: true,
	})
	if err != nil {
		return err
	}
	if err := Show(c, e); err != nil {
		return err
	}
	return printBlockersOf(c, c.Print.Out, e)
}
