package executions

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// purgePreview is the output of purge --dry-run.
type purgePreview struct {
	Count         uint64   `json:"count"`
	BlockedCount  uint64   `json:"blockedCount"`
	BlockedJobIDs []string `json:"blockedJobIds,omitempty"`
}

// previewPurge counts what a purge would delete. It takes either ids or a filter.
func previewPurge(ctx context.Context, c *cmd.Call, ids []string, filter *carillonv1.ExecutionFilter) error {
	var p purgePreview
	if filter != nil {
		res, err := c.Client.GroupDeadLetters(ctx, &carillonv1.GroupDeadLettersRequest{Where: filter, CountAll: true})
		if err != nil {
			return err
		}
		p = purgePreview{res.GetCount(), res.GetBlockedCount(), res.GetBlockedJobIds()}
	}
	ids = slices.Compact(slices.Sorted(slices.Values(ids)))
	var calls []*carillonv1.BatchCall
	for _, id := range ids {
		get := &carillonv1.GetExecutionRequest{Id: id}
		calls = append(calls, &carillonv1.BatchCall{Request: &carillonv1.BatchCall_GetExecution{GetExecution: get}})
	}
	for result, err := range c.Client.BatchCalls(ctx, calls) {
		if err = cmp.Or(err, result.Err); err != nil && !errors.Is(result.Err, client.ErrNotFound) {
			return err
		}
		id, e := ids[0], result.Response.GetGetExecution().GetExecution()
		ids = ids[1:]
		if e.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_DEAD || e.GetRunId() != "" {
			c.Print.Warnf("%s is not a dead letter", id)
			continue
		}
		p = purgePreview{p.Count + 1, p.BlockedCount + e.GetBlockedCount(), append(p.BlockedJobIDs, e.GetBlockedJobIds()...)}
	}
	rows := [][]string{{"would be purged", fmt.Sprint(p.Count)}}
	if p.BlockedCount > 0 {
		rows = append(rows, []string{"would be released", statename.BlockedJobs(p.BlockedCount, p.BlockedJobIDs)})
	}
	return c.Print.Report(p, rows)
}
