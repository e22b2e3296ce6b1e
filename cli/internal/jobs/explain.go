package jobs

import (
	"context"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/executions"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func explainCommand() *cmd.Command {
	return &cmd.Command{
		Name: "explain", Usage: "Say why a job is waiting or did not run, and which command changes that", ArgsUsage: "ID",
		Description: "Checks pauses, limits, workers, backoff, overlap, the latest outcome and the state of the cluster. The most\n" +
			"important reason comes first. For an earlier time, use 'carillon jobs occurrences'.",
		Examples: `# Find out why the report has not run.
			carillon jobs explain report`,
		Flags:  []flags.Flag{flags.String("execution", "Explain only the job's execution with this `ID`").Sets("execution_id")},
		Action: cmd.Remote(explainJob),
	}
}

func explainJob(ctx context.Context, c *cmd.Call) error {
	res, err := c.Client.ExplainJob(ctx, &carillonv1.ExplainJobRequest{Id: c.Args().First(), Tenant: c.Tenant, ExecutionId: c.String("execution")})
	if err != nil {
		return err
	}
	if c.Print.JSON {
		return c.Print.Message(res)
	}
	if res.GetIncomplete() {
		c.Print.Warnf("reasons may be missing, because a node or shard did not respond or the backlog is too long to search")
	}
	return executions.PrintExplanations(c, c.Print.Out, res.GetExplanations())
}
