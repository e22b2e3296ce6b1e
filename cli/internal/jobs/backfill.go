package jobs

import (
	"context"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/selection"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// backfillOptions are the flags that set fields of a BackfillJobRequest directly.
var backfillOptions = []flags.Flag{
	flags.String("overlap", "Overlap `POLICY`: allow (run in parallel) or queue-all (run one at a time)").AllowEmpty().Sets("overlap"),
	flags.Int64("max", "Reject a range with more than `N` occurrences").DefaultText("1000").Sets("max_occurrences").ReadWith(flags.ReadPositive),
	flags.Int64("priority", "Use priority `N`, from 0 to 9, instead of the job's priority").Sets("priority"),
}

func backfillCommand() *cmd.Command {
	return &cmd.Command{
		Name: "backfill", Usage: "Run a job's occurrences for a past time range", ArgsUsage: "ID",
		Description: "Creates one execution for each scheduled time in the range, whether or not that occurrence has already run.\n" +
			"If the job has an overlap policy, they run one at a time. Repeating the command with the same --id reports\n" +
			"the progress and creates no duplicates.",
		Examples: `# Run the occurrences of one week, one at a time.
			carillon jobs backfill report --id week-10 --from 2026-03-02 --to 2026-03-08 --overlap queue-all`,
		Flags: append([]flags.Flag{
			flags.Time("from", "Start of the range: a `TIME` in RFC 3339, a date or local time in the job's time zone, or an offset such as -2h").
				Required(),
			flags.Time("to", "End of the range: a `TIME` that is not in the future; a date includes that whole day").Required(),
			flags.String("id", "`ID` of the backfill, which makes the command idempotent (default: random)").Sets("backfill_id"),
		}, backfillOptions...),
		Action: cmd.Remote(backfillJob),
	}
}

func cancelBackfillCommand() *cmd.Command {
	return &cmd.Command{
		Name: "cancel-backfill", Usage: "Stop a backfill from creating more executions", ArgsUsage: "ID",
		Examples: `# Cancel the backfill week-10 of the job report.
			carillon jobs cancel-backfill report --id week-10`,
		Flags:  []flags.Flag{flags.String("id", "`BACKFILL_ID` of the backfill to cancel; the argument ID names its job").Required().Sets("backfill_id")},
		Action: cmd.Remote(cancelBackfill),
	}
}

func backfillJob(ctx context.Context, c *cmd.Call) error {
	req := &carillonv1.BackfillJobRequest{Id: c.Args().First(), Tenant: c.Tenant, BackfillId: c.String("id")}
	err := flags.Fill(c.Context, req, backfillOptions)
	if err != nil {
		return err
	}
	if req.From, req.FromLocal, err = flags.ReadRangeEnd(c.Context, "from", userinput.ParseTime); err != nil {
		return err
	}
	if req.To, req.ToLocal, err = flags.ReadRangeEnd(c.Context, "to", userinput.ParseEnd); err != nil {
		return err
	}
	task, err := c.Client.BackfillJob(ctx, req)
	return selection.ShowTask(c, "made", task, err)
}

func cancelBackfill(ctx context.Context, c *cmd.Call) error {
	task, err := c.Client.CancelBackfill(ctx, &carillonv1.CancelBackfillRequest{
		Id: c.Args().First(), Tenant: c.Tenant, BackfillId: c.String("id"),
	})
	return selection.ShowTask(c, "made", task, err)
}
