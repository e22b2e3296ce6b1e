package cli

import (
	"context"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) cancelCommand() *cli.Command {
	return p.clientCommand(cli.Command{
		Name: "cancel", Usage: "Cancel an execution, or ask its worker to stop if it is running", ArgsUsage: "ID",
		Flags: []cli.Flag{&cli.StringFlag{Name: "reason", Usage: "`TEXT` that records why the execution was cancelled"}},
	}, p.cancelExecution)
}

func (p *program) cancelExecution(ctx context.Context, c *call) error {
	e, err := c.client.CancelExecution(ctx, &carillonv1.CancelExecutionRequest{
		Id: c.Args().First(), Reason: c.String("reason"),
	})
	if err != nil {
		return err
	}
	return p.showExecution(c, e)
}

// retryCommands returns executions retry.
func (p *program) retryCommands() []*cli.Command { return nil }

var backlogExamples = map[string]string{}
