package cluster

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// ClockCommand declares the clock command.
func ClockCommand() *cmd.Command {
	ordered := "\nJobs that come due in between fire in order, each at its scheduled time. The clock does not wait for workers:\n" +
		"ready executions stay ready until they are claimed, and leases that end in between expire."
	return &cmd.Command{
		Name: "clock", Usage: "Show the scheduler's clock or advance a virtual clock",
		Examples: `# Skip ahead one day on a server that was started with --virtual-clock.
			carillon clock advance 24h`,
		Subcommands: []*cmd.Command{
			{
				Name: "show", Usage: "Show the scheduler's current time",
				Examples: `# Show the time and whether the clock is virtual.
					carillon clock show`,
				Action: cmd.Remote(showClock),
			},
			{
				Name: "advance", Usage: "Advance a virtual clock by a duration", ArgsUsage: "DURATION",
				Description: "DURATION is a value such as 90s, 36h or 7d. The server must have been started with --virtual-clock." + ordered,
				Examples: `# Fire everything that is due in the next seven days.
					carillon clock advance 7d`,
				Action: cmd.Remote(advanceClock), Timeout: connection.PollTimeout,
			},
			{
				Name: "set", Usage: "Advance a virtual clock to a given time", ArgsUsage: "INSTANT",
				Description: "INSTANT is an RFC 3339 time that is not before the clock's current time. The server must have been started\nwith --virtual-clock." +
					ordered,
				Examples: `# Fire everything that is due up to the given time.
					carillon clock set 2027-03-28T03:00:00Z`,
				Action: cmd.Remote(setClock), Timeout: connection.PollTimeout,
			},
		},
	}
}

func showClock(ctx context.Context, c *cmd.Call) error {
	clock, err := c.Client.GetClock(ctx, &carillonv1.GetClockRequest{})
	if err != nil {
		return err
	}
	return c.Print.Message(clock, clockRows(clock))
}

func clockRows(clock *carillonv1.Clock) [][]string {
	rows := [][]string{{"time", cell.Time(clock.GetTime())}}
	if !clock.GetVirtual() {
		return append(rows, []string{"clock", "the machine's"})
	}
	return append(rows, []string{"clock", "virtual: stands still until it is advanced"}, []string{"next due", cell.Time(clock.GetNextDueTime())})
}

func advanceClock(ctx context.Context, c *cmd.Call) error {
	by, err := userinput.ParseDuration(c.Args().First())
	switch {
	case err != nil:
		return c.Usagef("DURATION: %s", err)
	case by < 0:
		return c.Usagef("DURATION: %s is negative; the clock cannot move backwards", c.Args().First())
	}
	// Convert the duration to an absolute time, so that a retried request does not advance the clock twice.
	clock, err := c.Client.GetClock(ctx, &carillonv1.GetClockRequest{})
	if err != nil {
		return err
	}
	return moveClock(ctx, c, timestamppb.New(clock.GetTime().AsTime().Add(by)))
}

func setClock(ctx context.Context, c *cmd.Call) error {
	to, err := flags.ParseTime(c.Args().First())
	if err != nil {
		return c.Usagef("INSTANT: %s", err)
	}
	return moveClock(ctx, c, to)
}

// moveClock repeats AdvanceClock until the clock reaches the target. It reports progress and prints the final time.
func moveClock(ctx context.Context, c *cmd.Call, to *timestamppb.Timestamp) error {
	fired, began := uint64(0), false
	for {
		res, err := c.Client.AdvanceClock(ctx, &carillonv1.AdvanceClockRequest{Goal: &carillonv1.AdvanceClockRequest_To{To: to}})
		switch {
		case err != nil && began:
			return fmt.Errorf("the clock has not reached %s yet; set it to that time to continue: %w", cell.Time(to), err)
		case err != nil:
			return err
		}
		fired, began = fired+res.GetFired(), true
		if res.GetDone() {
			res.Fired = fired
			return c.Print.Message(res, append(clockRows(res.GetClock()), []string{"fired", fmt.Sprint(fired)}))
		}
		if err := c.Print.Notef("%s: %d fired so far, advancing to %s",
			cell.Time(res.GetClock().GetTime()), fired, cell.Time(to)); err != nil {
			return err
		}
	}
}
