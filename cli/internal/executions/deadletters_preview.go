package executions

import (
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
	for _, id := range slices.Compact(slices.Sorted(slices.Values(ids))) {
		e, err := c.Client.GetExecution(ctx, &carillonv1.GetExecutionRequest{Id: id})
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			return err
		}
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
