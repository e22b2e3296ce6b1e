package cli

import (
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/client"
)

func (p *program) createCommand() *cli.Command {
	return p.clientCommand(cli.Command{
		Name: "create", Usage: "Create a one-shot or recurring job",
		Description: "Give the schedule with one of --at, --in, --every and --cron. Without one, the job is due immediately.\n\n" +
			"With --id or --idempotency-key the command is idempotent: repeating it with the same definition changes\n" +
			"nothing, and repeating it with a different definition fails with exit code 4.",
		Flags: slices.Concat([]cli.Flag{
			&cli.StringFlag{Name: "id", Usage: "`ID` of the job (default: derived from the idempotency key)"},
			&cli.StringFlag{
				Name: "idempotency-key", Usage: "Idempotency `KEY` that makes the command safe to repeat (default: random)",
			},
		}, createWaitFlags(), specFlags()),
	}, p.createJob)
}

func (p *program) createJob(ctx context.Context, c *call) error {
	spec, err := p.spec(c.Context, nil)
	if err != nil {
		return err
	}
	spec.Id, spec.Tenant = c.String("id"), c.tenant
	if err := checkCreateWait(c, spec); err != nil {
		return err
	}
	receipt, err := c.client.CreateJob(ctx, spec, client.WithIdempotencyKey(c.String("idempotency-key")))
	if err != nil {
		return err
	}
	if waited, err := p.waitForCreated(c, receipt); waited || err != nil {
		return err
	}
	return c.print.message(receipt, func() [][]string {
		rows := [][]string{
			{"id", receipt.GetId()}, {"tenant", receipt.GetTenant()}, {"created", instant(receipt.GetCreateTime())},
		}
		return append(rows, nextRows(receipt.GetNextTimes(), receipt.GetFiresPerDay(), receipt.GetNextTime())...)
	})
}
