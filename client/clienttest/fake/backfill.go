package fake

import (
	"context"

	"google.golang.org/protobuf/types/known/timestamppb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// BackfillJob returns a task but creates no executions, because the fake does not track past occurrences.
func (s jobService) BackfillJob(
	_ context.Context, req *carillonv1.BackfillJobRequest,
) (*carillonv1.BackfillJobResponse, error) {
	task, err := s.backfill(req.GetTenant(), req.GetId(), req.GetBackfillId(), false)
	return &carillonv1.BackfillJobResponse{Task: task}, err
}

// CancelBackfill accepts any backfill id and returns a cancelled task.
func (s jobService) CancelBackfill(
	_ context.Context, req *carillonv1.CancelBackfillRequest,
) (*carillonv1.CancelBackfillResponse, error) {
	task, err := s.backfill(req.GetTenant(), req.GetId(), req.GetBackfillId(), true)
	return &carillonv1.CancelBackfillResponse{Task: task}, err
}

func (s jobService) backfill(tenant, jobID, id string, cancelled bool) (*carillonv1.Task, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, err := s.find(tenant, jobID); err != nil {
		return nil, err
	}
	now := timestamppb.Now()
	return &carillonv1.Task{Id: id, Finished: true, Cancelled: cancelled, CreateTime: now, UpdateTime: now}, nil
}
