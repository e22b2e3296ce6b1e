package executions

import (
	"context"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/query"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

func (s *Service) ListSteps(ctx context.Context, req *carillonv1.ListStepsRequest) (*carillonv1.ListStepsResponse, error) {
	var v validate.Violations
	id := v.Execution("id", req.Id)
	v.OptionalName("step", req.Step)
	paging := query.Paging{Token: req.PageToken, Limit: v.PageSize(req.PageSize), Stale: req.Stale}
	if err := v.Err(); err != nil {
		return nil, err
	}
	filter := fsm.ItemFilter{Step: req.Step, FailedOnly: req.FailedOnly}
	page, next, err := query.ListSteps(ctx, s.Shards, id, filter, paging, guard.CallerOf(ctx).AuthorizeRead)
	if err != nil {
		return nil, err
	}
	res := &carillonv1.ListStepsResponse{
		Run: showExecution(query.Execution{Row: page.Run.Execution}, false), Steps: convert.StepStatuses(page.Run), NextPageToken: next,
	}
	for _, e := range page.Executions {
		res.Executions = append(res.Executions, showExecution(query.Execution{Row: e}, true))
	}
	return res, nil
}
