package cli

import (
	"context"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) backfillCommands() []*cli.Command {
	return []*cli.Command{
		p.clientCommand(cli.Command{
			Name: "backfill", Usage: "Run a job's occurrences for a past time range", ArgsUsage: "ID",
			Description: "Creates one execution for each scheduled time in the range, whether or not that occurrence has already run.\n" +
				"The job's regular schedule is not affected. Repeating the command with the same --id reports the progress and\n" +
				"creates no duplicates.",
			Flags: []cli.Flag{
				&cli.StringFlag{
					Name: "from", Required: true,
					Usage: "Start of the range: a `TIME` in RFC 3339, a date or local time in the job's time zone, or an offset such as -2h",
				},
				&cli.StringFlag{Name: "to", Required: true, Usage: "End of the range: a `TIME` that is not in the future; a date includes that whole day"},
				&cli.StringFlag{Name: "id", Usage: "`ID` of the backfill, which makes the command idempotent (default: random)"},
				&cli.StringFlag{Name: "overlap", Usage: "Overlap `POLICY`: allow (run in parallel) or queue-all (run one at a time)"},
				&cli.Int64Flag{Name: "max", Usage: "Reject a range with more than `N` occurrences", DefaultText: "1000"},
				&cli.Int64Flag{Name: "priority", Usage: "Use priority `N`, from 0 to 9, instead of the job's priority"},
			},
		}, p.backfillJob),
		p.clientCommand(cli.Command{
			Name: "cancel-backfill", Usage: "Stop a backfill from creating more executions", ArgsUsage: "ID",
			Flags: []cli.Flag{&cli.StringFlag{Name: "id", Required: true, Usage: "`BACKFILL_ID` of the backfill to cancel; the argument ID names its job"}},
		}, p.cancelBackfill),
	}
}

func (p *program) backfillJob(ctx context.Context, c *call) error {
	req := &carillonv1.BackfillJobRequest{Id: c.Args().First(), Tenant: c.tenant, BackfillId: c.String("id")}
	overlap, err := parseEnum(c.Context, "overlap", "OVERLAP_", carillonv1.Overlap_value)
	if err != nil {
		return err
	}
	req.Overlap = carillonv1.Overlap(overlap)
	if req.From, req.FromLocal, err = spanFlag(c, "from"); err != nil {
		return err
	}
	if req.To, req.ToLocal, err = spanFlag(c, "to"); err != nil {
		return err
	}
	most, err := uint32Flag(c.Context, "max")
	if err != nil {
		return err
	}
	if most != nil {
		if *most == 0 {
			return usage(c.Context, "--max must be at least 1")
		}
		req.MaxOccurrences = *most
	}
	if req.Priority, err = uint32Flag(c.Context, "priority"); err != nil {
		return err
	}
	task, err := c.client.BackfillJob(ctx, req)
	return p.showTask(c, "made", task, err)
}

func (p *program) cancelBackfill(ctx context.Context, c *call) error {
	task, err := c.client.CancelBackfill(ctx, &carillonv1.CancelBackfillRequest{
		Id: c.Args().First(), Tenant: c.tenant, BackfillId: c.String("id"),
	})
	return p.showTask(c, "made", task, err)
}
