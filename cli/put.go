package cli

import (
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) putCommand() *cli.Command {
	return p.clientCommand(cli.Command{
		Name: "put", Usage: "Create a job or replace its definition", ArgsUsage: "ID",
		Description: "The flags are the job's complete definition: omitted fields are reset to their defaults. The command is\n" +
			"idempotent. If the schedule is unchanged, pending occurrences are kept, and a paused job stays paused.",
		Flags: slices.Concat([]cli.Flag{
			expectedFlag(),
			&cli.BoolFlag{Name: "must-not-exist", Usage: "Fail if the job already exists"},
			&cli.StringFlag{Name: "idempotency-key", Usage: "Idempotency `KEY`: a retry with the same key returns the original response (default: random)"},
		}, specFlags()),
	}, p.putJob)
}

func (p *program) putJob(ctx context.Context, c *call) error {
	spec, err := p.spec(c.Context, nil)
	if err != nil {
		return err
	}
	res, err := c.client.PutJob(ctx, &carillonv1.PutJobRequest{
		Id: c.Args().First(), Tenant: c.tenant, Job: spec, ExpectedVersion: c.Uint64("expected-version"),
		MustNotExist: c.Bool("must-not-exist"), IdempotencyKey: c.String("idempotency-key"),
	})
	if err != nil {
		return err
	}
	return c.print.message(res, func() [][]string {
		return append(jobRows(res.GetJob()), []string{"outcome", enum(res.GetOutcome(), "PUT_OUTCOME_")})
	})
}
