package executions

import (
	"context"
	"fmt"
	"strconv"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/internal/paging"
	"github.com/carillon-scheduler/carillon/internal/statename"
	"github.com/carillon-scheduler/carillon/internal/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func failuresCommand() *cmd.Command {
	return &cmd.Command{
		Name: "failures", Usage: "List recent failed, timed-out and lost attempts, newest first",
		Description: "Failures come from the event log, which reaches back 24 hours, or less under heavy load.\n" +
			"STATE is the execution's current state, so it shows whether a retry has succeeded since.",
		Examples: `# Show what failed in the last hour.
			carillon executions failures --since 1h
			# Show the ten latest failures in one queue.
			carillon executions failures --queue email --limit 10`,
		Flags: []flags.Flag{
			flags.Time("since", "List only failures from this `TIME` on: a duration ago such as 1h, or an instant"),
			flags.Time("before", "List only failures before this `TIME`, in the same forms"),
			flags.String("queue", "List only failures in this `QUEUE`"),
			flags.String("job", "List only failures of the job with this `ID`"),
			flags.Limit,
		},
		Action: cmd.Remote(listFailures),
	}
}

func listFailures(ctx context.Context, c *cmd.Call) error {
	since, before, err := readPeriod(ctx, c)
	if err != nil {
		return err
	}
	req := &carillonv1.ListFailuresRequest{
		Tenant: c.Tenant, Queue: c.String("queue"), JobId: c.String("job"), Since: since, Before: before, PageSize: c.PageSize(), WithSummary: true,
	}
	var knownFrom, oldest *timestamppb.Timestamp
	failures := func(yield func(*carillonv1.Failure, error) bool) {
		for page, err := range paging.Pages(ctx, c.Client.ListFailuresPage, req) {
			if err != nil {
				yield(nil, err)
				return
			}
			knownFrom = page.GetKnownFrom()
			for _, f := range page.GetFailures() {
				if !yield(f, nil) {
					return
				}
				oldest = f.GetTime()
			}
		}
	}
	header := []string{"TIME", "EXECUTION", "QUEUE", "ATTEMPT", "OUTCOME", "STATE", "WORKER", "ERROR"}
	states := NewStates(c)
	cells := func(f *carillonv1.Failure) []string { return failureCells(f, states) }
	more, err := output.ListNamed(c.Print, "failures", failures, c.Int("limit"), header, runNames[*carillonv1.Failure](), cells)
	if err != nil {
		return err
	}
	// A list that --limit has cut off before the trimmed events lacks nothing.
	if knownFrom != nil && (!more || oldest.AsTime().Before(knownFrom.AsTime())) {
		c.Print.Warnf("failures before %s may be missing, because the server has trimmed older events; 'dead-letters list' and 'jobs history' "+
			"reach further back", cell.Time(knownFrom))
	}
	return c.PrintTruncated(more)
}

// readPeriod reads --since and --before.
func readPeriod(ctx context.Context, c *cmd.Call) (since, before *timestamppb.Timestamp, err error) {
	if since, err = readPastTime(ctx, c, "since"); err == nil {
		before, err = readPastTime(ctx, c, "before")
	}
	return since, before, err
}

// readPastTime reads a time flag, where a duration without a sign counts back from the server's clock.
func readPastTime(ctx context.Context, c *cmd.Call, name string) (*timestamppb.Timestamp, error) {
	ago, err := userinput.ParseDuration(c.String(name))
	if !c.IsSet(name) || err != nil {
		return flags.ReadTime(c.Context, name)
	}
	clock, err := c.Client.GetClock(ctx, &carillonv1.GetClockRequest{})
	if err != nil {
		return nil, fmt.Errorf("read the server's clock for --%s: %w", name, err)
	}
	return timestamppb.New(clock.GetTime().AsTime().Add(-ago)), nil
}

func failureCells(f *carillonv1.Failure, states *States) []string {
	state := states.Text(f.GetExecutionId(), f.GetState(), "")
	return []string{
		cell.Time(f.GetTime()), f.GetExecutionId(), cell.OrDash(f.GetQueue()), strconv.FormatUint(uint64(f.GetAttempt()), 10),
		statename.Of(f.GetOutcome()), state, cell.OrDash(f.GetWorker()), cell.Error(f.GetError(), f.GetRedacted()),
	}
}
