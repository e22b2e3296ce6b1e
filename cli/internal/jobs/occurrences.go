package jobs

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/executions"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func occurrencesCommand() *cmd.Command {
	return &cmd.Command{
		Name: "occurrences", Usage: "Show whether each occurrence in a time range ran, and if not, why", ArgsUsage: "ID",
		Description: "An occurrence is one scheduled time of a job, and its verdict is what happened to it. By default the list runs\n" +
			"from the oldest retained occurrence to the next pending one. The table begins with the latest, unless the range\n" +
			"reaches further into the future.",
		Examples: `# Find out why a job did not run in the last day.
			carillon jobs occurrences report --from -24h`,
		Flags: []flags.Flag{
			flags.Time("from", "Start of the range: a `TIME` in RFC 3339, a date or local time in the job's time zone, or an offset such as -2h"),
			flags.Time("to", "End of the range: a `TIME` as for --from; a date includes that whole day"),
			flags.Bool("all-kinds", "Include triggered and backfilled executions"),
			newestFirstFlag,
			flags.Limit,
		},
		Action: cmd.Read(jobOccurrences),
	}
}

// jobOccurrences prints occurrences as one document, or as a table with a line for each.
func jobOccurrences(ctx context.Context, c *cmd.Call) error {
	req := &carillonv1.ListOccurrencesRequest{
		Id: c.Args().First(), Tenant: c.Tenant, AllKinds: c.Bool("all-kinds"), Stale: c.Stale, MaxStaleness: c.MaxStaleness,
	}
	var err error
	if req.From, req.FromLocal, err = flags.ReadRangeEnd(c.Context, "from", userinput.ParseTime); err != nil {
		return err
	}
	if req.To, req.ToLocal, err = flags.ReadRangeEnd(c.Context, "to", userinput.ParseEnd); err != nil {
		return err
	}
	req.NewestFirst = wantsNewestFirst(c)
	all, more, err := readOccurrences(ctx, c, proto.CloneOf(req))
	if err == nil && req.NewestFirst && !c.Bool("newest-first") && looksAhead(all) {
		req.NewestFirst = false
		all, more, err = readOccurrences(ctx, c, req)
	}
	if err != nil {
		return err
	}
	if err := c.Print.Message(all, occurrenceRows(all, executions.NewStates(c))); err != nil {
		return err
	}
	if err := printCoverage(c, all, more); err != nil {
		return err
	}
	isReady := func(o *carillonv1.Occurrence) bool {
		return o.GetState() == carillonv1.ExecutionState_EXECUTION_STATE_READY
	}
	if slices.ContainsFunc(all.GetOccurrences(), isReady) {
		if err := executions.PrintBlockers(c, c.Print.Err, &carillonv1.ExplainJobRequest{Id: req.Id, Tenant: c.Tenant}); err != nil {
			return err
		}
	}
	return c.PrintTruncated(more)
}

// looksAhead reports whether a list has several occurrences that are still to come. They are easier to read with the next one first.
func looksAhead(all *carillonv1.ListOccurrencesResponse) bool {
	waiting := 0
	for _, o := range all.GetOccurrences() {
		if o.GetVerdict() == carillonv1.Verdict_VERDICT_WAITING {
			waiting++
		}
	}
	return waiting > 1
}

func readOccurrences(
	ctx context.Context, c *cmd.Call, req *carillonv1.ListOccurrencesRequest,
) (all *carillonv1.ListOccurrencesResponse, more bool, err error) {
	limit := c.Int("limit")
	if limit <= 0 {
		limit = maxHistory
	}
	all, req.PageSize = &carillonv1.ListOccurrencesResponse{}, c.PageSize()
	for page, err := range c.Client.ListOccurrences(ctx, req) {
		if err != nil {
			return nil, false, err
		}
		all.Occurrences = append(all.Occurrences, page.GetOccurrences()...)
		all.KnownFrom, all.KnownTo, all.NextPageToken = page.GetKnownFrom(), page.GetKnownTo(), page.GetNextPageToken()
		if n := len(all.GetOccurrences()); n > limit || n == limit && page.GetNextPageToken() != "" {
			all.Occurrences = all.GetOccurrences()[:limit]
			return all, true, nil
		}
	}
	return all, false, nil
}

// printCoverage warns about the time ranges for which the list of occurrences may be incomplete.
func printCoverage(c *cmd.Call, all *carillonv1.ListOccurrencesResponse, more bool) error {
	var text strings.Builder
	if t := all.GetKnownFrom(); t != nil {
		fmt.Fprintf(&text, "Occurrences before %s may be missing: they are no longer retained, or the job did not exist yet.\n", cell.Time(t))
	}
	if t := all.GetKnownTo(); t != nil && !more {
		fmt.Fprintf(&text, "Occurrences after %s are not computed yet.\n", cell.Time(t))
	}
	if c.Print.JSON || text.Len() == 0 {
		return nil
	}
	_, err := fmt.Fprint(c.Print.Err, text.String())
	return err
}

func occurrenceRows(all *carillonv1.ListOccurrencesResponse, states *executions.States) [][]string {
	clock := cell.LocalColumn{}
	for _, o := range all.GetOccurrences() {
		clock.See(o.GetTime(), o.GetLocal())
	}
	rows := [][]string{append(clock.Header("TIME"), "VERDICT", "WHY", "STATE", "STARTED", "LATE", "ENDED", "EXECUTION")}
	for _, o := range all.GetOccurrences() {
		row := append(clock.Cells(o.GetTime(), o.GetLocal()), statename.Of(o.GetVerdict()), cell.OrDash(o.GetWhy()))
		if o.GetUntil() != nil {
			rows = append(rows, append(row, fmt.Sprintf("%d until", o.GetCount()), cell.TimeOnDay(o.GetTime(), o.GetUntil())))
			continue
		}
		state := states.Text(o.GetExecutionId(), o.GetState(), o.GetError())
		rows = append(rows, append(row, state, cell.TimeOnDay(o.GetTime(), o.GetStartTime()), cell.Duration(o.GetLateness()),
			cell.TimeOnDay(o.GetTime(), o.GetFinishTime()), cell.OrDash(o.GetExecutionId())))
	}
	return rows
}
