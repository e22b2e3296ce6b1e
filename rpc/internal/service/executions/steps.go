package executions

import (
	"context"

	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// checkSkipCleanup refuses to skip the cleanup of an execution that cannot have one.
func checkSkipCleanup(e *storagev1.Execution) error {
	if t := e.GetTemplate(); len(t.GetSteps()) == 0 && t.GetCleanupTimeoutMs() == 0 {
		return apierror.InvalidField("skip_cleanup",
			"is only for a workflow run or a job with a cleanup_timeout; for a cleanup step, use the id of its run")
	}
	return nil
}

func (s *Service) ListSteps(ctx context.Context, req *carillonv1.ListStepsRequest) (*carillonv1.ListStepsResponse, error) {
	var v validate.Violations
	id := v.Execution("id", req.Id)
	v.OptionalName("step", req.Step)
	paging := reads.Paging{Token: req.PageToken, Limit: v.PageSize(req.PageSize), Stale: req.Stale}
	if err := v.Err(); err != nil {
		return nil, err
	}
	filter := query.ItemFilter{Step: req.Step, FailedOnly: req.FailedOnly}
	page, next, err := reads.ListSteps(ctx, s.Shards, id, filter, paging, guard.CallerOf(ctx).AuthorizeRead)
	if err != nil {
		return nil, err
	}
	res := &carillonv1.ListStepsResponse{
		Run: showExecution(reads.Execution{Row: page.Run.Execution}, false), Steps: convert.StepStatuses(page.Run), NextPageToken: next,
	}
	for _, e := range page.Executions {
		res.Executions = append(res.Executions, showExecution(reads.Execution{Row: e}, true))
	}
	return res, nil
}
