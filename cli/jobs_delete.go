package cli

import (
	"context"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) deleteCommand() *cli.Command {
	return p.clientCommand(cli.Command{
		Name: "delete", Usage: "Delete a job and cancel its pending executions", ArgsUsage: "ID",
		Flags: []cli.Flag{expectedFlag()},
	}, p.deleteJob)
}

func (p *program) deleteJob(ctx context.Context, c *call) error {
	job, err := c.client.DeleteJob(ctx, &carillonv1.DeleteJobRequest{
		Id: c.Args().First(), Tenant: c.tenant, ExpectedVersion: c.Uint64("expected-version"),
	})
	return p.showJob(c, job, err)
}
