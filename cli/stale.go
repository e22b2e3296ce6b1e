package cli

import (
	"context"
	"errors"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/client"
)

// readCommand is clientCommand for a command that can use stale reads. It adds --stale and --max-staleness, which action must
// copy from the call into its requests, and reports the age of the data on standard error.
func (p *program) readCommand(command cli.Command, action func(context.Context, *call) error) *cli.Command {
	command.Flags = append(command.Flags,
		&cli.BoolFlag{Name: "stale", Usage: "Read from the node's own replicas, which may miss recent changes, and print their age"},
		&cli.StringFlag{Name: "max-staleness", Usage: "Like --stale, but ask the leader if a replica is older than this `DURATION`"},
	)
	return p.clientCommand(command, func(ctx context.Context, c *call) (err error) {
		if c.maxStaleness, err = durationFlag(c.Context, "max-staleness"); err != nil {
			return err
		}
		if c.stale = c.Bool("stale"); !c.stale && c.maxStaleness == nil {
			return action(ctx, c)
		}
		ctx, staleness := client.TrackStaleness(ctx)
		if err = action(ctx, c); err != nil && !errors.Is(err, client.ErrNotFound) {
			return err
		}
		text := "unknown"
		if age, isKnown := staleness.Age(); isKnown {
			text = age.String()
		}
		if printErr := printLine(p.stderr, "Staleness: %s", text); err == nil {
			return printErr
		}
		return err
	})
}
