// Package queues implements the queues, tenants and pause commands. Package cli mounts it, and package jobs shares the flags of a pause. It
// starts no goroutines.
package queues

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Command declares the queues command.
func Command() *cmd.Command {
	return &cmd.Command{
		Name: "queues", Usage: "Manage queue settings, rate limits and pauses",
		Description: "Jobs can use any queue name without creating the queue first. Create a queue only to give it settings.",
		Examples: `# Limit the mail queue to 100 starts per second.
			carillon queues create mail --rate 100/s`,
		Sections: []cmd.Section{
			{Heading: "inspect:", Names: "list get demand"},
			{Heading: "change settings:", Names: "create update delete"},
			{Heading: "pause and drain:", Names: "pause resume drain undrain"},
		},
		Subcommands: []*cmd.Command{
			{
				Name: "create", Usage: "Create settings for a queue", ArgsUsage: "NAME",
				Examples: `# Allow 20 executions at once and 100 starts per second.
					carillon queues create mail --concurrency 20 --rate 100/s
					# Keep retrying failed jobs for over an hour.
					carillon queues create billing --max-attempts 150`,
				Sections: []cmd.Section{
					{Heading: cmd.Common, Names: "rate concurrency attempt-timeout max-attempts"},
					{Heading: "limits per key:", Names: "key-rate key-concurrency exact-key-limits"},
					{Heading: "priorities and overload:", Names: "weights strict floor shed-after"},
					{Heading: "retention:", Names: "retention dead-retention"},
					{Heading: "pausing:", Names: "paused until resume reason by"},
				},
				Flags:  slices.Concat(pausedFlags, queueFields),
				Action: cmd.Remote(createQueue),
			},
			{
				Name: "get", Usage: "Show a queue's settings and count its executions", ArgsUsage: "NAME",
				Examples: `# Show the settings of the mail queue.
					carillon queues get mail`,
				Flags:  []flags.Flag{countAllFlag},
				Action: cmd.Read(getQueue),
			},
			{
				Name: "list", Usage: "List queues with their ready, running, retrying and dead executions",
				Description: "Lists every queue that has settings or such executions. Large counts are capped, which a + shows, and may be\n" +
					"a few seconds old.",
				Examples: `# Show the backlog of every queue.
					carillon queues list --limit 0`,
				Flags:  []flags.Flag{flags.Limit, countAllFlag},
				Action: cmd.Read(listQueues),
			},
			{
				Name: "demand", Usage: "Show how many worker slots a queue could use now", ArgsUsage: "NAME",
				Description: "Counts the executions that are running or could start, given pauses and limits. Scale workers by this figure.",
				Examples: `# Show the demand of the mail queue.
					carillon queues demand mail`,
				Action: cmd.Remote(showDemand),
			},
			{
				Name: "update", Usage: "Update selected settings of a queue", ArgsUsage: "NAME",
				Description: "Retry flags that you omit keep their values, unless you also give --clear retry. A new retry policy applies to\n" +
					"existing jobs from their next attempt.",
				Examples: `# Raise the concurrency limit and remove the rate limit.
					carillon queues update mail --concurrency 50 --clear rate`,
				Sections: []cmd.Section{
					{Heading: cmd.Common, Names: "rate concurrency attempt-timeout max-attempts clear"},
					{Heading: "limits per key:", Names: "key-rate key-concurrency exact-key-limits"},
					{Heading: "priorities and overload:", Names: "weights strict floor shed-after"},
					{Heading: "retention:", Names: "retention dead-retention"},
				},
				Flags:  slices.Concat([]flags.Flag{flags.ExpectedVersion, clearFlag}, queueFields),
				Action: cmd.Remote(updateQueue),
			},
			{
				Name: "pause", Usage: "Pause a queue: stop its jobs from firing and its executions from being delivered", ArgsUsage: "NAME",
				Examples: `# Pause the mail queue for 30 minutes.
					carillon queues pause mail --until 30m --reason 'provider outage'`,
				Flags:  append(PauseFlags, flags.ExpectedVersion),
				Action: cmd.Remote(pauseSettings("queues", changeQueue)),
			},
			{
				Name: "resume", Usage: "Resume a paused queue", ArgsUsage: "NAME",
				Examples: `# Resume and run every missed occurrence.
					carillon queues resume mail --rule all`,
				Flags:  []flags.Flag{PauseRuleFlag, flags.ExpectedVersion},
				Action: cmd.Remote(resumeSettings(changeQueue)),
			},
			{
				Name: "drain", Usage: "Reject new work for a queue while its existing work finishes", ArgsUsage: "NAME",
				Examples: `# Drain the mail queue and wait up to an hour for it to empty.
					carillon queues drain mail --wait --timeout 1h`,
				Flags:  []flags.Flag{flags.Bool("wait", "Wait until the queue is empty"), flags.ExpectedVersion},
				Action: cmd.Remote(drainQueue), Timeout: connection.PollTimeout,
			},
			{
				Name: "undrain", Usage: "Let a draining queue accept new work again", ArgsUsage: "NAME",
				Examples: `# Accept new work in the mail queue again.
					carillon queues undrain mail`,
				Flags:  []flags.Flag{flags.ExpectedVersion},
				Action: cmd.Remote(undrainQueue),
			},
			{
				Name: "delete", Usage: "Delete a queue's settings but keep its jobs", ArgsUsage: "NAME",
				Description: "A paused queue is refused, because its work would start. Resume it first.",
				Examples: `# Return the mail queue to the default settings.
					carillon queues delete mail`,
				Flags:  []flags.Flag{flags.ExpectedVersion},
				Action: cmd.Remote(deleteQueue),
			},
		},
	}
}

func createQueue(ctx context.Context, c *cmd.Call) error {
	q := &carillonv1.Queue{Name: c.Args().First()}
	if err := readNew(c.Context, q, queueFields); err != nil {
		return err
	}
	res, err := c.Client.CreateQueue(ctx, &carillonv1.CreateQueueRequest{Queue: q})
	if err != nil {
		return withUpdateHint(c, "queues", err)
	}
	return showQueue(c, res.GetQueue(), res.GetPendingShards())
}

func getQueue(ctx context.Context, c *cmd.Call) error {
	q, err := c.Client.GetQueue(ctx, &carillonv1.GetQueueRequest{
		Name: c.Args().First(), WithCounts: true, CountAll: c.Bool("count-all"), Stale: c.Stale, MaxStaleness: c.MaxStaleness,
	})
	if err != nil {
		return withCreateHint(c, "queues", err)
	}
	if err := showQueue(c, q, nil); err != nil {
		return err
	}
	c.WarnOfUnserved(ctx, q)
	warnOfStalledSequences(c, q)
	var notes countNotes
	notes.see(q.GetBacklog())
	return printCountNotes(ctx, c, notes)
}

func listQueues(ctx context.Context, c *cmd.Call) error {
	queues := c.Client.ListQueues(ctx, &carillonv1.ListQueuesRequest{
		PageSize: c.PageSize(), CountAll: c.Bool("count-all"), AllStates: true, Stale: c.Stale, MaxStaleness: c.MaxStaleness,
	})
	header := []string{
		"NAME", "READY", "OLDEST READY", "CLAIMS WAITING", "PAUSED", "DRAINING", "RETENTION", "DEAD RETENTION", "VERSION", "LIMITS",
		"RUNNING", "RETRYING", "DEAD", "BLOCKED", "STALLED SEQUENCES", "SUSPENDED",
	}
	var notes countNotes
	var stalled []*carillonv1.Queue
	more, err := output.List(c.Print, "queues", queues, c.Int("limit"), header, func(q *carillonv1.Queue) []string {
		version := "-" // no settings
		if q.GetVersion() > 0 {
			version = fmt.Sprint(q.GetVersion())
		}
		b := q.GetBacklog()
		ready, oldest, claims := readyText(b), cell.Time(b.GetOldestReadyTime()), fmt.Sprint(b.GetWaitingClaims())
		if b == nil { // the caller may not read all tenants
			ready, oldest, claims = cell.Hidden, cell.Hidden, cell.Hidden
		}
		if notes.see(b); statename.IsStalled(q) || b.GetStalledSequences() > 0 {
			stalled = append(stalled, q)
		}
		running, retrying, dead := stateTexts(b)
		blocked, sequences := sequenceTexts(b)
		return []string{
			q.GetName(), ready, oldest, claims,
			pausedText(q.GetPaused(), q.GetPauseReason()), drainingText(q), cell.Duration(q.GetRetention()), cell.Duration(q.GetDeadRetention()), version,
			queueLimitsText(q), running, retrying, dead, blocked, sequences, suspendedText(b),
		}
	})
	if err != nil {
		return err
	}
	c.WarnOfUnserved(ctx, stalled...)
	warnOfStalledSequences(c, stalled...)
	return errors.Join(printCountNotes(ctx, c, notes), c.PrintTruncated(more))
}

func updateQueue(ctx context.Context, c *cmd.Call) error {
	patch := &carillonv1.QueuePatch{}
	mask, err := readPatch(c.Context, patch, queueFields,
		"retention", "dead_retention", "labels", "priority_shares", "concurrency", "start_rate", "key_concurrency",
		"key_start_rate", "shed_after", "attempt_timeout", "retry", "exact_key_limits")
	if err != nil {
		return err
	}
	return withCreateHint(c, "queues", changeQueue(ctx, c, patch, mask))
}

func changeQueue(ctx context.Context, c *cmd.Call, patch *carillonv1.QueuePatch, mask *fieldmaskpb.FieldMask) error {
	res, err := c.Client.UpdateQueue(ctx, &carillonv1.UpdateQueueRequest{
		Name: c.Args().First(), Queue: patch, UpdateMask: mask, ExpectedVersion: c.Uint64("expected-version"),
	})
	if err != nil {
		return err
	}
	return showQueue(c, res.GetQueue(), res.GetPendingShards())
}

func deleteQueue(ctx context.Context, c *cmd.Call) error {
	res, err := c.Client.DeleteQueue(ctx, &carillonv1.DeleteQueueRequest{
		Name: c.Args().First(), ExpectedVersion: c.Uint64("expected-version"),
	})
	if err != nil {
		return err
	}
	return c.Print.Change(res, [][]string{{"deleted", c.Args().First()}}, res.GetPendingShards())
}
