package cli

import (
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) createCommand() *cli.Command {
	return p.clientCommand(cli.Command{
		Name: "create", Usage: "Create a one-shot or recurring job",
		Description: "Give the schedule with one of --at, --in, --every and --cron. Without one, the job is due immediately.\n\n" +
			"With --id or --idempotency-key the command is idempotent: repeating it with the same definition changes\n" +
			"nothing, and repeating it with a different definition fails with exit code 4. An ID stays taken after\n" +
			"its job has finished, for as long as the job is retained.\n\n" +
			"--unique-key and --debounce-key are for one-shot jobs without an ID. A key applies within the tenant and the\n" +
			"queue, and can be used again once its job has finished. Job IDs appear in logs and events, so keep secrets\n" +
			"and personal data out of keys.",
		Flags: slices.Concat([]cli.Flag{
			&cli.StringFlag{Name: "id", Usage: "`ID` of the job (default: derived from the idempotency key)"},
			&cli.StringFlag{
				Name: "idempotency-key", Usage: "Idempotency `KEY` that makes the command safe to repeat (default: random)",
			},
			&cli.StringFlag{Name: "unique-key", Usage: "Create the job only if no unfinished job has this `KEY`; otherwise show that job. The key is readable in the job ID"},
			&cli.StringFlag{Name: "debounce-key", Usage: "Replace and reschedule the job with this `KEY` if it has not started; otherwise create one. The key is readable in the job ID"},
			&cli.BoolFlag{Name: "tag-id", Usage: "Begin the ID with a {tag} for --fairness-key, which makes the queue's per-key limits exact. The key is readable in the job ID"},
		}, createWaitFlags(), specFlags()),
	}, p.createJob)
}

func (p *program) createJob(ctx context.Context, c *call) error {
	spec, err := p.spec(c.Context, nil)
	if err != nil {
		return err
	}
	spec.Id, spec.Tenant = c.String("id"), c.tenant
	spec.UniqueKey, spec.DebounceKey, spec.TagId = c.String("unique-key"), c.String("debounce-key"), c.Bool("tag-id")
	for _, name := range []string{"unique-key", "debounce-key"} {
		// An unset shell variable must not silently turn into a create without a key.
		if c.IsSet(name) && c.String(name) == "" {
			return usage(c.Context, "--%s must not be empty", name)
		}
	}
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
		rows = append(rows, nextRows(receipt.GetNextTimes(), receipt.GetFiresPerDay(), receipt.GetNextTime())...)
		if text, ok := createOutcomeTexts[receipt.GetOutcome()]; ok {
			rows = append(rows, []string{"outcome", text})
		}
		return rows
	})
}

// createOutcomeTexts describes what a create with a unique or debounce key did.
var createOutcomeTexts = map[carillonv1.CreateOutcome]string{
	carillonv1.CreateOutcome_CREATE_OUTCOME_CREATED:  "created",
	carillonv1.CreateOutcome_CREATE_OUTCOME_EXISTS:   "exists: this unfinished job has the unique key, so nothing was created",
	carillonv1.CreateOutcome_CREATE_OUTCOME_REPLACED: "replaced: the job with the debounce key had not started",
}
