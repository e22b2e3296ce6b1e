package workers

import (
	"context"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// ListItems implements StepService.
func (s *Service) ListItems(ctx context.Context, req *carillonv1.ListItemsRequest) (*carillonv1.ListItemsResponse, error) {
	var v validate.Violations
	h := s.holder(guard.CallerOf(ctx), &v, "id", req.Id, req.LeaseToken)
	v.Name("step", req.Step)
	paging := reads.Paging{Token: req.PageToken, Limit: v.PageSize(req.PageSize)}
	if err := v.Err(); err != nil {
		return nil, err
	}
	items, next, err := reads.ListAncestorItems(ctx, s.Shards, h.id, h.fencing, req.Step, paging)
	if err != nil {
		return nil, err
	}
	res := &carillonv1.ListItemsResponse{NextPageToken: next}
	for _, e := range items {
		res.Executions = append(res.Executions, showItem(e))
	}
	return res, nil
}

// showItem returns only what steps have produced. The payloads and headers of the definition may be meant for another queue's workers.
func showItem(e *storagev1.Execution) *carillonv1.Execution {
	ref := keys.ParseStep(e.Discriminator)
	out := &carillonv1.Execution{Id: keys.ExecutionID(e), Step: ref.Name, State: carillonv1.ExecutionState(e.State)}
	if ref.FansOut {
		out.Item, out.Payload = new(ref.Item), e.Template.GetPayload()
	}
	if e.State == storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
		out.Result = e.Result
	} else {
		out.Error = e.Error
	}
	return out
}
