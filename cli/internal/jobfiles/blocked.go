package jobfiles

import (
	"context"
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// A blocked job of a sequence has fired, so an export and a prune skip it although it has not run. Both warn of that.

// describeBlocked counts and names the blocked jobs that match both req and matches. It returns "" for none.
func describeBlocked(ctx context.Context, c *cmd.Call, req *carillonv1.ListExecutionsRequest, matches func(*carillonv1.Execution) bool) (string, error) {
	const maxNamed = 10
	var count uint64
	var ids []string
	req.Tenant, req.State, req.PageSize = c.Tenant, carillonv1.ExecutionState_EXECUTION_STATE_BLOCKED, 1000
	for e, err := range c.Client.ListExecutions(ctx, req) {
		if err != nil {
			return "", fmt.Errorf("list blocked jobs: %w", err)
		}
		if !matches(e) {
			continue
		}
		if count++; count <= maxNamed {
			ids = append(ids, e.GetJobId())
		} else if count == statename.MaxBlockedCount {
			break
		}
	}
	return statename.BlockedJobs(count, ids), nil
}

// warnOfReleased names the blocked jobs that remain when the deletions remove the head of their sequence.
func warnOfReleased(ctx context.Context, c *cmd.Call, deletions []*step) error {
	isDeleted := map[string]bool{}
	for _, s := range deletions {
		if s.current.GetSequenceKey() != "" {
			isDeleted[s.id()] = true
		}
	}
	if len(isDeleted) == 0 {
		return nil
	}
	jobs, err := describeBlocked(ctx, c, &carillonv1.ListExecutionsRequest{}, func(e *carillonv1.Execution) bool {
		return isDeleted[e.GetBlockedBy()] && !isDeleted[e.GetJobId()]
	})
	if jobs != "" {
		c.Print.WarningHandler()(client.Warning{Code: "sequence_released", Message: "pruning the first job of a sequence releases " + jobs +
			"; --prune keeps blocked jobs, so use 'carillon jobs delete' first if they must not run"})
	}
	return err
}

// warnOfOmitted names the blocked jobs that an export's listing has selected, except those in isExported.
func warnOfOmitted(ctx context.Context, c *cmd.Call, listing *carillonv1.ListJobsRequest, isExported map[string]bool) error {
	req := &carillonv1.ListExecutionsRequest{Queue: listing.Queue, Label: listing.Label}
	jobs, err := describeBlocked(ctx, c, req, func(e *carillonv1.Execution) bool {
		return strings.HasPrefix(e.GetJobId(), listing.IdPrefix) && !isExported[e.GetJobId()]
	})
	if jobs != "" {
		c.Print.WarningHandler()(client.Warning{Code: "blocked_jobs_omitted", Message: "the export omits " + jobs +
			"; a job that is blocked in a sequence has not run yet, but is exported only by its ID"})
	}
	return err
}
