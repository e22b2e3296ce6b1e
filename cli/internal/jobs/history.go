package jobs

import (
	"context"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/executions"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// jobHistory prints a job's history as one JSON document or as a table with a row per attempt. The pages are merged in memory,
// so reading stops once --limit entries have been read.
func jobHistory(ctx context.Context, c *cmd.Call) error {
	all, more, err := readHistory(ctx, c)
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
	executions := h.GetExecutions()
	for i := len(executions) - 1; i >= 0 && !c.Print.JSON; i-- {
		if e := executions[i]; len(e.GetAttempts()) > 0 {
			return c.Print.Notef("Result: %s", output.Suggest("executions get", e.GetId()))
		}
	}
	return nil
}

// maxHistory bounds the number of entries that are held in memory when --limit is 0.
const maxHistory = 100_000

func readHistory(ctx context.Context, c *cmd.Call) (all *carillonv1.GetJobHistoryResponse, more bool, err error) {
	limit := c.Int("limit")
	if limit <= 0 {
		limit = maxHistory
	}
	all = &carillonv1.GetJobHistoryResponse{}
	req := &carillonv1.GetJobHistoryRequest{
		Id: c.Args().First(), Tenant: c.Tenant, PageSize: int32(min(limit, 1000)), Stale: c.Stale, MaxStaleness: c.MaxStaleness,
	}
	for page, err := range c.Client.GetJobHistory(ctx, req) {
		if err != nil {
			return nil, false, err
		}
		all.Executions = append(all.Executions, page.GetExecutions()...)
		all.Verdicts = append(all.Verdicts, page.GetVerdicts()...)
		all.LateAttempts = append(all.LateAttempts, page.GetLateAttempts()...)
		n := len(all.GetExecutions()) + len(all.GetVerdicts()) + len(all.GetLateAttempts())
		if n >= limit && page.GetNextPageToken() != "" {
			all.NextPageToken = page.GetNextPageToken()
			return all, true, nil
		}
	}
	return all, false, nil
}
