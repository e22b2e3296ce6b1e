package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// settingsFlags returns the flags that queues and tenants share.
func settingsFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "retention", Usage: "Keep finished executions for this `DURATION`"},
		&cli.StringSliceFlag{Name: "label", Usage: "Informational label, as `KEY=VALUE`; repeatable"},
	}
}

func deadRetentionFlag() cli.Flag {
	return &cli.StringFlag{Name: "dead-retention", Usage: "Keep dead letters for this `DURATION`"}
}

func shedAfterFlag() cli.Flag {
	return &cli.StringFlag{Name: "shed-after", Usage: "Load shedding: reject new work once a ready execution has waited for this `DURATION`"}
}

func queueAttemptTimeoutFlag() cli.Flag {
	return &cli.StringFlag{Name: "attempt-timeout", Usage: "End an attempt after this `DURATION`, unless its job has an attempt timeout of its own"}
}

// queueSettingsFlags returns the flags that queues create and queues update share.
func queueSettingsFlags() []cli.Flag {
	return slices.Concat([]cli.Flag{deadRetentionFlag(), shedAfterFlag(), queueAttemptTimeoutFlag()}, settingsFlags(), sharesFlags(), limitsFlags())
}

func pausedFlags() []cli.Flag {
	return append([]cli.Flag{&cli.BoolFlag{Name: "paused", Usage: "Create it in the paused state"}}, pauseFlags()...)
}

func clearFlag() cli.Flag {
	return &cli.StringSliceFlag{Name: "clear", Usage: "Reset `FIELD` to its default; repeatable"}
}

// flagsOfSetting returns the flags that set a field of a queue or a tenant.
func flagsOfSetting(field string) []string {
	if field == "priority_shares" {
		return []string{"weights", "strict", "floor"}
	}
	return []string{cmp.Or(fieldFlags[field], fieldFlags[field+".starts"], strings.ReplaceAll(field, "_", "-"))}
}

// nameToClear returns the name that --clear takes for a field. That is its flag or, if several flags set the field, the field's
// own name, because it can be cleared only as a whole.
func nameToClear(field string) string {
	if flags := flagsOfSetting(field); len(flags) == 1 {
		return flags[0]
	}
	return strings.ReplaceAll(field, "_", "-")
}

// settingsMask returns the mask of the fields that the flags set or clear. --clear accepts a flag name or a field name.
func settingsMask(c *call, fields ...string) (*fieldmaskpb.FieldMask, error) {
	mask := &fieldmaskpb.FieldMask{}
	var known []string
	for _, field := range fields {
		known = append(known, nameToClear(field))
		if slices.ContainsFunc(flagsOfSetting(field), c.IsSet) {
			mask.Paths = append(mask.Paths, field)
		}
	}
	for _, name := range c.StringSlice("clear") {
		i := slices.IndexFunc(fields, func(field string) bool {
			return field == strings.ReplaceAll(name, "-", "_") || name == nameToClear(field)
		})
		if i < 0 {
			return nil, usage(c.Context, "--clear is %q; it must be one of %s", name, strings.Join(known, ", "))
		}
		mask.Paths = append(mask.Paths, fields[i])
	}
	if len(mask.GetPaths()) == 0 {
		return nil, usage(c.Context, "nothing to change")
	}
	return mask, nil
}

// withCreateHint adds advice to a not-found error for a queue or tenant that has no settings.
func withCreateHint(c *call, group string, err error) error {
	switch {
	case !errors.Is(err, client.ErrNotFound):
		return err
	case c.Command.Name == "resume":
		return fmt.Errorf("%w, so it is not paused", err)
	case c.Command.Name == "undrain":
		return fmt.Errorf("%w, so it is not draining", err)
	}
	return fmt.Errorf("%w; store settings with: %s", err, suggest(group+" create", c.Args().First()))
}

// withUpdateHint suggests the update command when a create fails because the settings already exist.
func withUpdateHint(c *call, group string, err error) error {
	if !errors.Is(err, client.ErrAlreadyExists) {
		return err
	}
	return fmt.Errorf("%w; change it with: %s", err, suggest(group+" update", c.Args().First()))
}

// printPending lists on standard error the shards that have not applied a change yet.
func (p *program) printPending(shards []uint32) error {
	if len(shards) == 0 {
		return nil
	}
	_, err := fmt.Fprintf(p.stderr, "Shards %v have not applied the change yet; they will do so automatically.\n", shards)
	return err
}

func (p *program) queuesCommand() *cli.Command {
	return &cli.Command{
		Name: "queues", Usage: "Manage queue settings, rate limits and pauses",
		Description: "Jobs can use any queue name without creating the queue first. Create a queue only to give it settings.",
		Subcommands: []*cli.Command{
			p.clientCommand(cli.Command{
				Name: "create", Usage: "Create settings for a queue", ArgsUsage: "NAME",
				Flags: slices.Concat(pausedFlags(), queueSettingsFlags()),
			}, p.createQueue),
			p.readCommand(cli.Command{
				Name: "get", Usage: "Show a queue's settings and count its executions", ArgsUsage: "NAME", Flags: []cli.Flag{countAllFlag()},
			}, p.getQueue),
			p.readCommand(cli.Command{
				Name: "list", Usage: "List queues with their ready, running, retrying and dead executions",
				Description: "Lists every queue that has settings or such executions. Large counts are capped, which a + shows, and may be\n" +
					"a few seconds old.",
				Flags: []cli.Flag{limitFlag(), countAllFlag()},
			}, p.listQueues),
			p.clientCommand(cli.Command{
				Name: "update", Usage: "Update selected settings of a queue", ArgsUsage: "NAME",
				Flags: slices.Concat([]cli.Flag{expectedFlag(), clearFlag()}, queueSettingsFlags()),
			}, p.updateQueue),
			p.clientCommand(cli.Command{
				Name: "pause", Usage: "Pause a queue: stop its jobs from firing and its executions from being delivered", ArgsUsage: "NAME",
				Flags: append(pauseFlags(), expectedFlag()),
			}, p.pauseQueue),
			p.clientCommand(cli.Command{
				Name: "resume", Usage: "Resume a paused queue", ArgsUsage: "NAME", Flags: []cli.Flag{ruleFlag(), expectedFlag()},
			}, p.resumeQueue),
			p.longCommand(cli.Command{
				Name: "drain", Usage: "Reject new work for a queue while its existing work finishes", ArgsUsage: "NAME",
				Flags: []cli.Flag{&cli.BoolFlag{Name: "wait", Usage: "Wait until the queue is empty"}, expectedFlag()},
			}, p.drainQueue),
			p.clientCommand(cli.Command{
				Name: "undrain", Usage: "Let a draining queue accept new work again", ArgsUsage: "NAME", Flags: []cli.Flag{expectedFlag()},
			}, p.undrainQueue),
			p.clientCommand(cli.Command{
				Name: "delete", Usage: "Delete a queue's settings but keep its jobs", ArgsUsage: "NAME",
				Flags: []cli.Flag{expectedFlag()},
			}, p.deleteQueue),
		},
	}
}

func (p *program) createQueue(ctx context.Context, c *call) (err error) {
	q := &carillonv1.Queue{Name: c.Args().First(), Paused: c.Bool("paused")}
	if q.Paused {
		opts, err := readPause(c.Context)
		if err != nil {
			return err
		}
		q.PauseReason, q.PausedBy, q.PauseUntil, q.ResumeRule = opts.reason, opts.by, opts.until, opts.resume
	}
	if q.Retention, err = durationFlag(c.Context, "retention"); err != nil {
		return err
	}
	if q.DeadRetention, err = durationFlag(c.Context, "dead-retention"); err != nil {
		return err
	}
	if q.ShedAfter, err = durationFlag(c.Context, "shed-after"); err != nil {
		return err
	}
	if q.AttemptTimeout, err = durationFlag(c.Context, "attempt-timeout"); err != nil {
		return err
	}
	if q.Labels, err = pairsFlag(c.Context, "label"); err != nil {
		return err
	}
	if q.PriorityShares, err = readShares(c.Context); err != nil {
		return err
	}
	if q.Concurrency, err = numberFlag(c.Context, "concurrency"); err != nil {
		return err
	}
	if q.KeyConcurrency, err = numberFlag(c.Context, "key-concurrency"); err != nil {
		return err
	}
	if q.StartRate, err = readRate(c.Context, "rate"); err != nil {
		return err
	}
	if q.KeyStartRate, err = readRate(c.Context, "key-rate"); err != nil {
		return err
	}
	res, err := c.client.CreateQueue(ctx, &carillonv1.CreateQueueRequest{Queue: q})
	if err != nil {
		return withUpdateHint(c, "queues", err)
	}
	return p.showQueue(c, res.GetQueue(), res.GetPendingShards())
}

func (p *program) showQueue(c *call, q *carillonv1.Queue, pending []uint32) error {
	err := c.print.message(q, func() [][]string {
		rows := [][]string{{"name", q.GetName()}, {"paused", pausedText(q.GetPaused(), q.GetPauseReason())}}
		if q.GetPaused() {
			rows = append(rows, pausedRows(q.GetPausedBy(), q.GetPauseUntil(), q.GetResumeRule())...)
		}
		if q.GetDraining() {
			rows = append(rows, []string{"draining", "yes"})
			if q.GetBacklog() != nil {
				rows = append(rows, []string{"left", leftText(q.GetBacklog())})
			}
		}
		return slices.Concat(rows, countRows(q.GetBacklog()), [][]string{
			{"retention", length(q.GetRetention())}, {"dead retention", length(q.GetDeadRetention())},
			{"priority shares", sharesText(q.GetPriorityShares())},
			{"concurrency", concurrencyText(q.GetConcurrency())}, {"start rate", rateText(q.GetStartRate())},
			{"concurrency of a key", perShard(concurrencyText(q.GetKeyConcurrency()), q.GetKeyConcurrency() > 0)},
			{"start rate of a key", perShard(rateText(q.GetKeyStartRate()), q.GetKeyStartRate() != nil)},
			{"shed after", length(q.GetShedAfter())}, {"attempt timeout", length(q.GetAttemptTimeout())},
			{"labels", orDash(pairsText(q.GetLabels()))}, {"version", fmt.Sprint(q.GetVersion())},
			{"created", instant(q.GetCreateTime())}, {"updated", instant(q.GetUpdateTime())},
		})
	})
	if err != nil {
		return err
	}
	return p.printPending(pending)
}

func pausedText(paused bool, reason string) string {
	switch {
	case !paused:
		return "no"
	case reason == "":
		return "yes"
	default:
		return "yes: " + firstLine(reason)
	}
}

func (p *program) getQueue(ctx context.Context, c *call) error {
	q, err := c.client.GetQueue(ctx, &carillonv1.GetQueueRequest{
		Name: c.Args().First(), WithCounts: true, CountAll: c.Bool("count-all"), Stale: c.stale, MaxStaleness: c.maxStaleness,
	})
	if err != nil {
		return withCreateHint(c, "queues", err)
	}
	if err := p.showQueue(c, q, nil); err != nil {
		return err
	}
	var notes countNotes
	notes.see(q.GetBacklog())
	return p.printCountNotes(ctx, c, notes)
}

func (p *program) listQueues(ctx context.Context, c *call) error {
	queues := c.client.ListQueues(ctx, &carillonv1.ListQueuesRequest{
		PageSize: pageSize(c.Int("limit")), CountAll: c.Bool("count-all"), AllStates: true, Stale: c.stale, MaxStaleness: c.maxStaleness,
	})
	header := []string{
		"NAME", "READY", "OLDEST READY", "CLAIMS WAITING", "PAUSED", "DRAINING", "RETENTION", "DEAD RETENTION", "VERSION", "LIMITS",
		"RUNNING", "RETRYING", "DEAD",
	}
	var notes countNotes
	more, err := list(c.print, "queues", queues, c.Int("limit"), header, func(q *carillonv1.Queue) []string {
		version := "-" // no settings
		if q.GetVersion() > 0 {
			version = fmt.Sprint(q.GetVersion())
		}
		b := q.GetBacklog()
		ready, oldest, claims := readyText(b), instant(b.GetOldestReadyTime()), fmt.Sprint(b.GetWaitingClaims())
		if b == nil { // the caller may not read all tenants
			ready, oldest, claims = hidden, hidden, hidden
		}
		notes.see(b)
		running, retrying, dead := stateTexts(b)
		return []string{
			q.GetName(), ready, oldest, claims,
			pausedText(q.GetPaused(), q.GetPauseReason()), drainingText(q), length(q.GetRetention()), length(q.GetDeadRetention()), version,
			queueLimitsText(q), running, retrying, dead,
		}
	})
	if err != nil {
		return err
	}
	return errors.Join(p.printCountNotes(ctx, c, notes), p.printTruncated(c, more))
}

func (p *program) updateQueue(ctx context.Context, c *call) (err error) {
	patch := &carillonv1.QueuePatch{}
	if patch.Retention, err = durationFlag(c.Context, "retention"); err != nil {
		return err
	}
	if patch.DeadRetention, err = durationFlag(c.Context, "dead-retention"); err != nil {
		return err
	}
	if patch.ShedAfter, err = durationFlag(c.Context, "shed-after"); err != nil {
		return err
	}
	if patch.AttemptTimeout, err = durationFlag(c.Context, "attempt-timeout"); err != nil {
		return err
	}
	if patch.Labels, err = pairsFlag(c.Context, "label"); err != nil {
		return err
	}
	if patch.PriorityShares, err = readShares(c.Context); err != nil {
		return err
	}
	if patch.Concurrency, err = uint32Flag(c.Context, "concurrency"); err != nil {
		return err
	}
	if patch.KeyConcurrency, err = uint32Flag(c.Context, "key-concurrency"); err != nil {
		return err
	}
	if patch.StartRate, err = readRate(c.Context, "rate"); err != nil {
		return err
	}
	if patch.KeyStartRate, err = readRate(c.Context, "key-rate"); err != nil {
		return err
	}
	mask, err := settingsMask(c, "retention", "dead_retention", "labels", "priority_shares", "concurrency", "start_rate", "key_concurrency",
		"key_start_rate", "shed_after", "attempt_timeout")
	if err != nil {
		return err
	}
	return p.changeQueue(ctx, c, patch, mask)
}

func (p *program) pauseQueue(ctx context.Context, c *call) error {
	opts, err := readPause(c.Context)
	if err != nil {
		return err
	}
	patch := &carillonv1.QueuePatch{
		Paused: new(true), PauseReason: &opts.reason, PausedBy: &opts.by, PauseUntil: opts.until, ResumeRule: &opts.resume,
	}
	return p.changeQueue(ctx, c, patch, pauseMask())
}

func (p *program) resumeQueue(ctx context.Context, c *call) error {
	patch := &carillonv1.QueuePatch{Paused: new(false)}
	rule, err := catchUpFlag(c.Context, "rule")
	if err != nil {
		return err
	}
	if c.IsSet("rule") {
		patch.ResumeRule = &rule
	}
	return p.changeQueue(ctx, c, patch, nil)
}

// pauseMask lists all fields of a pause, so that pausing again replaces every one of them.
func pauseMask() *fieldmaskpb.FieldMask {
	return &fieldmaskpb.FieldMask{Paths: []string{"paused", "pause_reason", "paused_by", "pause_until", "resume_rule"}}
}

func (p *program) changeQueue(
	ctx context.Context, c *call, patch *carillonv1.QueuePatch, mask *fieldmaskpb.FieldMask,
) error {
	res, err := c.client.UpdateQueue(ctx, &carillonv1.UpdateQueueRequest{
		Name: c.Args().First(), Queue: patch, UpdateMask: mask, ExpectedVersion: c.Uint64("expected-version"),
	})
	if err != nil {
		return withCreateHint(c, "queues", err)
	}
	return p.showQueue(c, res.GetQueue(), res.GetPendingShards())
}

func (p *program) deleteQueue(ctx context.Context, c *call) error {
	res, err := c.client.DeleteQueue(ctx, &carillonv1.DeleteQueueRequest{
		Name: c.Args().First(), ExpectedVersion: c.Uint64("expected-version"),
	})
	if err != nil {
		return err
	}
	err = c.print.message(res, func() [][]string { return [][]string{{"deleted", c.Args().First()}} })
	if err != nil {
		return err
	}
	return p.printPending(res.GetPendingShards())
}
