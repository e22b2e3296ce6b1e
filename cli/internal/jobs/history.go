package jobs

import (
	"context"
	"iter"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/executions"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/cli/internal/selection"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// newestFirstFlag gives JSON the order that tables of a job's past have anyway.
var newestFirstFlag = flags.Bool("newest-first", "Begin with the latest in JSON too").Sets("newest_first")

func historyCommand() *cmd.Command {
	return &cmd.Command{
		Name: "history", Usage: "Show a job's executions, attempts and skipped occurrences", ArgsUsage: "ID",
		Description: "The table begins with the latest execution. With a filter, it leaves out skipped occurrences.",
		Examples: `# Show the latest 20 entries of a job's history.
			carillon jobs history report --limit 20
			# Show its runs of the last week that are failing.
			carillon jobs history report --failing --since 7d`,
		Sections: selection.Sections("state failing since limit"),
		Flags:    selection.Flags(newestFirstFlag, flags.Limit),
		Action:   cmd.Read(jobHistory),
	}
}

// wantsNewestFirst reports the order in which the output needs a job's past.
func wantsNewestFirst(c *cmd.Call) bool { return !c.Print.JSON || c.Bool("newest-first") }

// jobHistory prints a job's history as one JSON document or as a table with a row per attempt. The pages are merged in memory,
// so reading stops once --limit entries have been read.
func jobHistory(ctx context.Context, c *cmd.Call) error {
	filter, err := selection.Read(c)
	if err != nil {
		return err
	}
	if selection.IsEmpty(filter) {
		filter = nil
	}
	all, more, err := readHistory(ctx, c, filter, wantsNewestFirst(c))
	if err != nil {
		return err
	}
	if err := c.Print.Message(all, executions.HistoryRows(all)); err != nil {
		return err
	}
	if err := printResultHint(c, all); err != nil {
		return err
	}
	return c.PrintTruncated(more)
}

// printResultHint suggests the command that shows the full result of the most recent execution that has started.
func printResultHint(c *cmd.Call, h *carillonv1.GetJobHistoryResponse) error {
	var latest *carillonv1.Execution
	for _, e := range h.GetExecutions() {
		if len(e.GetAttempts()) > 0 && (latest == nil || e.GetNominalTime().AsTime().After(latest.GetNominalTime().AsTime())) {
			latest = e
		}
	}
	if latest == nil || c.Print.JSON {
		return nil
	}
	return c.Print.Notef("Result: %s", output.Suggest("executions get", latest.GetId()))
}

// maxHistory bounds the number of entries that are held in memory when --limit is 0.
const maxHistory = 100_000

func readHistory(
	ctx context.Context, c *cmd.Call, filter *carillonv1.ExecutionFilter, isNewestFirst bool,
) (all *carillonv1.GetJobHistoryResponse, more bool, err error) {
	limit := c.Int("limit")
	if limit <= 0 {
		limit = maxHistory
	}
	all = &carillonv1.GetJobHistoryResponse{}
	req := &carillonv1.GetJobHistoryRequest{
		Id: c.Args().First(), Tenant: c.Tenant, PageSize: int32(min(limit, 1000)), Stale: c.Stale, MaxStaleness: c.MaxStaleness,
		Where: filter, NewestFirst: isNewestFirst,
	}
	for {
		page, err := firstPage(c.Client.GetJobHistory(ctx, req))
		if err != nil {
			return nil, false, err
		}
		all.Executions = append(all.Executions, page.GetExecutions()...)
		all.Verdicts = append(all.Verdicts, page.GetVerdicts()...)
		all.LateAttempts = append(all.LateAttempts, page.GetLateAttempts()...)
		n := len(all.GetExecutions()) + len(all.GetVerdicts()) + len(all.GetLateAttempts())
		if n >= limit || page.GetNextPageToken() == "" {
			all.NextPageToken = page.GetNextPageToken()
			return all, all.NextPageToken != "", nil
		}
		// Pages may be short, so the next one must fit in what is left.
		req.PageToken, req.PageSize = page.GetNextPageToken(), int32(min(limit-n, 1000))
	}
}

func firstPage[T any](pages iter.Seq2[T, error]) (page T, err error) {
	for page, err = range pages {
		break
	}
	return page, err
}
