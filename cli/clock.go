package cli

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/manifest"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) clockCommand() *cli.Command {
	ordered := "\nJobs that come due in between fire in order, each at its scheduled time. The clock does not wait for workers:\n" +
		"ready executions stay ready until they are claimed, and leases that end in between expire."
	return &cli.Command{
		Name: "clock", Usage: "Show the scheduler's clock or advance a virtual clock",
		Subcommands: []*cli.Command{
			p.clientCommand(cli.Command{Name: "show", Usage: "Show the scheduler's current time"}, p.showClock),
			p.longCommand(cli.Command{
				Name: "advance", Usage: "Advance a virtual clock by a duration", ArgsUsage: "DURATION",
				Description: "DURATION is a value such as 90s, 36h or 7d. The server must have been started with --virtual-clock." + ordered,
			}, p.advanceClock),
			p.longCommand(cli.Command{
				Name: "set", Usage: "Advance a virtual clock to a given time", ArgsUsage: "INSTANT",
				Description: "INSTANT is an RFC 3339 time that is not before the clock's current time. The server must have been started\nwith --virtual-clock." +
					ordered,
			}, p.setClock),
		},
	}
}

func (p *program) showClock(ctx context.Context, c *call) error {
	clock, err := c.client.GetClock(ctx, &carillonv1.GetClockRequest{})
	if err != nil {
		return err
	}
	return c.print.message(clock, func() [][]string { return clockRows(clock) })
}

func clockRows(clock *carillonv1.Clock) [][]string {
	rows := [][]string{{"time", instant(clock.GetTime())}}
	if !clock.GetVirtual() {
		return append(rows, []string{"clock", "the machine's"})
	}
	return append(rows, []string{"clock", "virtual: stands still until it is advanced"}, []string{"next due", instant(clock.GetNextDueTime())})
}

func (p *program) advanceClock(ctx context.Context, c *call) error {
	by, err := manifest.ParseDuration(c.Args().First())
	switch {
	case err != nil:
		return usage(c.Context, "DURATION: %s", err)
	case by < 0:
		return usage(c.Context, "DURATION: %s is negative; the clock cannot move backwards", c.Args().First())
	}
	// Convert the duration to an absolute time, so that a retried request does not advance the clock twice.
	clock, err := c.client.GetClock(ctx, &carillonv1.GetClockRequest{})
	if err != nil {
		return err
	}
	return p.moveClock(ctx, c, timestamppb.New(clock.GetTime().AsTime().Add(by)))
}

func (p *program) setClock(ctx context.Context, c *call) error {
	to, err := parseInstant(c.Args().First())
	if err != nil {
		return usage(c.Context, "INSTANT: %s", err)
	}
	return p.moveClock(ctx, c, to)
}

// moveClock repeats AdvanceClock until the clock reaches the target. It reports progress and prints the final time.
func (p *program) moveClock(ctx context.Context, c *call, to *timestamppb.Timestamp) error {
	fired, began := uint64(0), false
	for {
		res, err := c.client.AdvanceClock(ctx, &carillonv1.AdvanceClockRequest{Goal: &carillonv1.AdvanceClockRequest_To{To: to}})
		switch {
		case err != nil && began:
			return fmt.Errorf("the clock has not reached %s yet; set it to that time to continue: %w", instant(to), err)
		case err != nil:
			return err
		}
		fired, began = fired+res.GetFired(), true
		if res.GetDone() {
			res.Fired = fired
			return c.print.message(res, func() [][]string {
				return append(clockRows(res.GetClock()), []string{"fired", fmt.Sprint(fired)})
			})
		}
		if _, err := fmt.Fprintf(p.stderr, "%s: %d fired so far, advancing to %s\n",
			instant(res.GetClock().GetTime()), fired, instant(to)); err != nil {
			return err
		}
	}
}
