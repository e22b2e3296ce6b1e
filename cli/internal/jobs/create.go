package jobs

import (
	"context"
	"slices"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func createCommand() *cmd.Command {
	return &cmd.Command{
		Name: "create", Usage: "Create a one-shot or recurring job",
		Description: "Give the schedule with one of --at, --in, --every and --cron. Without one, the job is due immediately.\n\n" +
			"With --id or --idempotency-key the command is idempotent: repeating it with the same definition changes\n" +
			"nothing, and repeating it with a different definition fails with exit code 4. An ID stays taken after\n" +
			"its job has finished, for as long as the job is retained.\n\n" +
			"Retry settings that you omit follow the queue's retry policy, if it has one, instead of the defaults below.\n\n" +
			"--unique-key and --debounce-key are for one-shot jobs without an ID. A key applies within the tenant and the\n" +
			"queue, and can be used again once its job has finished. Job IDs appear in logs and events, so keep secrets\n" +
			"and personal data out of keys.",
		Examples: `# Send a reminder in 90 minutes.
			carillon jobs create --in 90m --queue mail --payload 'Your trial ends today'
			# Run at 02:30 Berlin time on weekdays.
			carillon jobs create --id report --cron '30 2 * * MON-FRI' --zone Europe/Berlin
			# Enqueue a sync now, unless one is already waiting or running.
			carillon jobs create --unique-key sync-42
			# Rebuild an index 30 seconds after the last of a burst of edits, and at least every five minutes.
			carillon jobs create --debounce-key index-42 --in 30s --debounce-max-wait 5m
			# Run an account's jobs one at a time, in the order of their creation.
			carillon jobs create --queue ledger --sequence-key account-42 --payload debit
			# Enqueue a job and wait for its result.
			carillon jobs create --queue sums --payload-json '{"numbers": [1, 2]}' --wait`,
		Sections: []cmd.Section{
			{Heading: cmd.Common, Names: "queue payload payload-json in at every cron zone id"},
			{Heading: when},
			{Heading: work},
			{Heading: failure},
			{Heading: "deduplication and debouncing:", Names: "idempotency-key unique-key debounce-key debounce-max-wait supersede-retries"},
			{Heading: "ordering and limits per key:", Names: "sequence-key sequence-on-failure tag-id"},
			{Heading: "waiting for the result:", Names: "wait wait-timeout raw"},
		},
		Flags: slices.Concat([]flags.Flag{
			flags.String("id", "`ID` of the job (default: generated, or derived from --idempotency-key)"),
			flags.IdempotencyKey,
			flags.String("unique-key", "Create the job only if no unfinished job has this `KEY`; otherwise show that job. The key is readable in the job ID").
				Sets("unique_key"),
			flags.String("debounce-key", "Replace and reschedule the job with this `KEY` if it has not started; otherwise create one. The key is readable in the job ID").
				Sets("debounce_key"),
			flags.String("debounce-max-wait", "Postpone a debounced job for at most this `DURATION` after it was first created (default: no limit)").
				Sets("debounce_max_wait"),
			flags.Bool("supersede-retries", "Cancel a workflow or durable job with the same --debounce-key instead of waiting for it").
				Sets("supersede_retries"),
			flags.String("sequence-key", "Run the queue's one-shot jobs with this `KEY` one at a time, in order. The key is readable in the job ID").
				Sets("sequence_key"),
			flags.String("sequence-on-failure", "`POLICY` for the later jobs of the sequence if this one becomes a dead letter: block or continue (default: block)").
				Sets("sequence_on_failure"),
			flags.Bool("tag-id", "Begin the ID with a {tag} for --fairness-key, which makes the queue's per-key limits exact. The key is readable in the job ID").
				Sets("tag_id"),
		}, createWaitFlags(), scheduleFlags(), jobFields),
		Before: warnOfCommandTimeout, Action: cmd.Remote(createJob),
	}
}

func createJob(ctx context.Context, c *cmd.Call) error {
	spec, err := readSpec(c.Context)
	if err != nil {
		return err
	}
	spec.Id, spec.Tenant = c.String("id"), c.Tenant
	spec.UniqueKey, spec.DebounceKey, spec.TagId = c.String("unique-key"), c.String("debounce-key"), c.Bool("tag-id")
	spec.SupersedeRetries, spec.SequenceKey = c.Bool("supersede-retries"), c.String("sequence-key")
	if spec.SequenceOnFailure, err = flags.ReadEnum[carillonv1.SequenceOnFailure](c.Context, "sequence-on-failure"); err != nil {
		return err
	}
	if spec.DebounceMaxWait, err = flags.ReadDuration(c.Context, "debounce-max-wait"); err != nil {
		return err
	}
	if err := checkCreateWait(c, spec); err != nil {
		return err
	}
	if c.Bool("wait") {
		return createAndWait(ctx, c, &carillonv1.CreateJobRequest{Job: spec, IdempotencyKey: c.String("idempotency-key")})
	}
	receipt, err := c.Client.CreateJob(ctx, spec, client.WithIdempotencyKey(c.String("idempotency-key")))
	if err != nil {
		return err
	}
	rows := [][]string{
		{"id", receipt.GetId()}, {"tenant", receipt.GetTenant()}, {"created", cell.Time(receipt.GetCreateTime())},
	}
	rows = append(rows, nextRows(receipt.GetNextTimes(), receipt.GetFiresPerDay(), receipt.GetNextTime())...)
	if text, ok := createOutcomeTexts[receipt.GetOutcome()]; ok {
		rows = append(rows, []string{"outcome", text})
	}
	return c.Print.Message(receipt, rows)
}

// createOutcomeTexts describes what a create with a unique or debounce key did.
var createOutcomeTexts = map[carillonv1.CreateOutcome]string{
	carillonv1.CreateOutcome_CREATE_OUTCOME_CREATED:  "created",
	carillonv1.CreateOutcome_CREATE_OUTCOME_EXISTS:   "exists: this unfinished job has the unique key, so nothing was created",
	carillonv1.CreateOutcome_CREATE_OUTCOME_REPLACED: "replaced: the job with the debounce key had not started",
}

func putCommand() *cmd.Command {
	return &cmd.Command{
		Name: "put", Usage: "Create a job or replace its definition", ArgsUsage: "ID",
		Description: "The flags are the job's complete definition: omitted fields are reset to their defaults. The command is\n" +
			"idempotent. If the schedule is unchanged, pending occurrences are kept, and a paused job stays paused.",
		Examples: `# Ensure that the job exists with exactly this definition.
			carillon jobs put cleanup --every 15m --queue maintenance`,
		Sections: []cmd.Section{{Heading: cmd.Common, Names: "queue payload payload-json in at every cron zone"}},
		Flags: slices.Concat([]flags.Flag{
			flags.ExpectedVersion,
			flags.Bool("must-not-exist", "Fail if the job already exists"),
			flags.String("idempotency-key", "Idempotency `KEY`: a retry with the same key returns the original response (default: random)"),
		}, scheduleFlags(), jobFields),
		Before: warnOfCommandTimeout, Action: cmd.Remote(putJob),
	}
}

func putJob(ctx context.Context, c *cmd.Call) error {
	spec, err := readSpec(c.Context)
	if err != nil {
		return err
	}
	res, err := c.Client.PutJob(ctx, &carillonv1.PutJobRequest{
		Id: c.Args().First(), Tenant: c.Tenant, Job: spec, ExpectedVersion: c.Uint64("expected-version"),
		MustNotExist: c.Bool("must-not-exist"), IdempotencyKey: c.String("idempotency-key"),
	})
	if err != nil {
		return err
	}
	return c.Print.Message(res, append(jobRows(c, res.GetJob()), []string{"outcome", statename.Of(res.GetOutcome())}))
}
