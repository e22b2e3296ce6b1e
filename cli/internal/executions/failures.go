package executions

import (
	"context"
	"strconv"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/cli/internal/selection"
	"github.com/carillon-scheduler/carillon/internal/api/paging"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func failuresCommand() *cmd.Command {
	return &cmd.Command{
		Name: "failures", Usage: "List recent failed, timed-out and lost attempts, newest first",
		Description: "Failures come from the event log, which reaches back 24 hours, or less under heavy load.\n" +
			"STATE is the execution's current state, so it shows whether a retry has succeeded since.\n\n" +
			"--since, --before, --error-contains and --group apply to the attempt, and the other filters to its execution.",
		Examples: `# Show what failed in the last hour.
			carillon executions failures --since 1h
			# Show the ten latest failures in one queue.
			carillon executions failures --queue email --limit 10`,
		Sections: selection.Sections("task queue job since before limit"),
		Flags:    selection.Flags(flags.Limit),
		Action:   cmd.Remote(listFailures),
	}
}

func listFailures(ctx context.Context, c *cmd.Call) error {
	filter, err := selection.Read(c)
	if err != nil {
		return err
	}
	req := &carillonv1.ListFailuresRequest{Where: filter, PageSize: c.PageSize(), WithSummary: true}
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
	header := []string{"TIME", "EXECUTION", "QUEUE", "ATTEMPT", "OUTCOME", "STATE", "WORKER", "RAN", "ERROR"}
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

func failureCells(f *carillonv1.Failure, states *States) []string {
	state := states.Text(f.GetExecutionId(), f.GetState(), "")
	return []string{
		cell.Time(f.GetTime()), f.GetExecutionId(), cell.OrDash(f.GetQueue()), strconv.FormatUint(uint64(f.GetAttempt()), 10),
		statename.Of(f.GetOutcome()), state, cell.OrDash(f.GetWorker()), cell.Duration(f.GetRunTime()), errorCell(f, f.GetRedacted()),
	}
}
