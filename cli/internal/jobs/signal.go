package jobs

import (
	"context"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/executions"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func signalCommand() *cmd.Command {
	return &cmd.Command{
		Name: "signal", Usage: "Send a signal to a one-shot job", ArgsUsage: "ID NAME",
		Description: executions.SignalDescription + "\n\nFor a run of a recurring job or a step of a workflow, use 'carillon executions signal'.",
		Examples: `# Approve an order whose handler waits for the signal "approved".
			carillon jobs signal order-42 approved --payload-json true`,
		Flags:  executions.SignalFlags,
		Action: cmd.Remote(signalJob),
	}
}

func signalJob(ctx context.Context, c *cmd.Call) error {
	payload, err := flags.ReadPayload(c.Context)
	if err != nil {
		return err
	}
	res, err := c.Client.SignalJob(ctx, &carillonv1.SignalJobRequest{Id: c.Args().First(), Tenant: c.Tenant, Name: c.Args().Get(1), Payload: payload})
	if err != nil {
		return err
	}
	return executions.ShowSignal(c, res)
}
