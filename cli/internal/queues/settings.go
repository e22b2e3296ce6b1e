package queues

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// This file has the flags, update masks, pause actions and hints that queues and tenants share.

// Flags that queues and tenants share.
var (
	retentionFlag = flags.String("retention", "Keep finished executions for this `DURATION`").Sets("retention")
	labelsFlag    = flags.Labels("Informational label, as `KEY=VALUE`; repeatable").Sets("labels")
	rateFlag      = flags.String("rate", "Rate limit: start executions at no more than this `RATE` across the cluster, such as 100/s or 500/1h; 0 means no limit").
			Sets("start_rate").ReadWith(readRate)
	clearFlag   = flags.Strings("clear", "Reset `FIELD` to its default; repeatable")
	pausedFlags = append([]flags.Flag{flags.Bool("paused", "Create it in the paused state")}, PauseFlags...)
)

// readRate is a flags.Reader for a rate such as 100/s or 5/10m. 0 means no limit.
func readRate(c *cli.Context, name string) (any, error) {
	if c.String(name) == "0" {
		return nil, nil
	}
	rate, err := userinput.ParseRate(c.String(name))
	if err != nil {
		return nil, exit.Usagef(c, "--%s: %v", name, err)
	}
	return rate, nil
}

// readPatch fills patch from the flags in list, and returns the mask of what they set or clear. --clear accepts the
// name of one of fields or of its flag. A field with several flags can be cleared only as a whole.
func readPatch(c *cli.Context, patch proto.Message, list []flags.Flag, fields ...string) (*fieldmaskpb.FieldMask, error) {
	if err := flags.Fill(c, patch, list); err != nil {
		return nil, err
	}
	flagsOf := map[string][]string{}
	for _, f := range list {
		flagsOf[f.Field()] = append(flagsOf[f.Field()], f.Name)
	}
	mask, known := &fieldmaskpb.FieldMask{Paths: flags.MaskOf(c, patch, list)}, make([]string, len(fields))
	for i, field := range fields {
		if known[i] = flagsOf[field][0]; len(flagsOf[field]) > 1 {
			known[i] = strings.ReplaceAll(field, "_", "-")
		}
	}
	for _, name := range c.StringSlice("clear") {
		i := max(slices.Index(known, name), slices.Index(fields, strings.ReplaceAll(name, "-", "_")))
		if i < 0 {
			return nil, exit.Usagef(c, "--clear is %q; it must be one of %s", name, strings.Join(known, ", "))
		}
		mask.Paths = append(mask.Paths, fields[i])
	}
	if len(mask.GetPaths()) == 0 {
		return nil, exit.Usagef(c, "nothing to change")
	}
	return mask, nil
}

// withCreateHint suggests the create command when a queue or tenant has no settings.
func withCreateHint(c *cmd.Call, group string, err error) error {
	if !errors.Is(err, client.ErrNotFound) {
		return err
	}
	return fmt.Errorf("%w; store settings with: %s", err, output.Suggest(group+" create", c.Args().First()))
}

// withStateHint explains that a queue or tenant without settings is not in the state that a command was meant to end.
func withStateHint(state string, err error) error {
	if !errors.Is(err, client.ErrNotFound) {
		return err
	}
	return fmt.Errorf("%w, so it is not %s", err, state)
}

// withUpdateHint suggests the update command when a create fails because the settings already exist.
func withUpdateHint(c *cmd.Call, group string, err error) error {
	if !errors.Is(err, client.ErrAlreadyExists) {
		return err
	}
	return fmt.Errorf("%w; change it with: %s", err, output.Suggest(group+" update", c.Args().First()))
}

// readNew fills a new queue or tenant from pausedFlags and the flags in list.
func readNew(c *cli.Context, m proto.Message, list []flags.Flag) error {
	if c.Bool("paused") {
		if err := readPause(c, m); err != nil {
			return err
		}
	}
	return flags.Fill(c, m, list)
}

// readPause sets the fields of a pause, which have the same names in queues, tenants and their patches.
func readPause(c *cli.Context, m proto.Message) error {
	opts, err := ReadPause(c)
	if err != nil {
		return err
	}
	flags.SetField(m, "paused", true)
	flags.SetField(m, "pause_reason", opts.Reason)
	flags.SetField(m, "paused_by", opts.By)
	flags.SetField(m, "resume_rule", opts.Resume.Number())
	if opts.Until != nil {
		flags.SetField(m, "pause_until", opts.Until)
	}
	return nil
}

// settingsChange sends a patch to the queue or tenant that a command names, and prints the result.
type settingsChange[P proto.Message] func(ctx context.Context, c *cmd.Call, patch P, mask *fieldmaskpb.FieldMask) error

// pauseSettings returns the action of a group's pause command.
func pauseSettings[P proto.Message](group string, change settingsChange[P]) func(context.Context, *cmd.Call) error {
	return func(ctx context.Context, c *cmd.Call) error {
		patch := newPatch[P]()
		if err := readPause(c.Context, patch); err != nil {
			return err
		}
		// The mask lists all fields of a pause, so that pausing again replaces every one of them.
		mask := &fieldmaskpb.FieldMask{Paths: []string{"paused", "pause_reason", "paused_by", "pause_until", "resume_rule"}}
		return withCreateHint(c, group, change(ctx, c, patch, mask))
	}
}

// resumeSettings returns the action of a group's resume command.
func resumeSettings[P proto.Message](change settingsChange[P]) func(context.Context, *cmd.Call) error {
	return func(ctx context.Context, c *cmd.Call) error {
		patch := newPatch[P]()
		flags.SetField(patch, "paused", false)
		if err := flags.Fill(c.Context, patch, []flags.Flag{PauseRuleFlag}); err != nil {
			return err
		}
		return withStateHint("paused", change(ctx, c, patch, nil))
	}
}

func newPatch[P proto.Message]() (patch P) { return patch.ProtoReflect().New().Interface().(P) }

// pausedText says whether a queue or tenant is paused, and why.
func pausedText(paused bool, reason string) string {
	switch {
	case !paused:
		return "no"
	case reason == "":
		return "yes"
	default:
		return "yes: " + cell.FirstLine(reason)
	}
}

// rateText formats a rate limit as its flag takes it, or returns "any" for nil.
func rateText(r *carillonv1.Rate) string {
	if r == nil {
		return "any"
	}
	per := cell.Duration(r.GetPer())
	if rest, one := strings.CutPrefix(per, "1"); one && strings.Trim(rest, "0123456789.") == rest {
		per = rest
	}
	return fmt.Sprintf("%d/%s", r.GetStarts(), per)
}
