package rpc

import (
	"context"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/eventlog"
	"github.com/carillon-scheduler/carillon/internal/query"
	"github.com/carillon-scheduler/carillon/internal/shard"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (s *executionService) getExecution(ctx context.Context, req *carillonv1.GetExecutionRequest) (*carillonv1.GetExecutionResponse, error) {
	var v violations
	id := v.execution("id", req.Id)
	wait := v.resultWait(req.Wait, 0)
	if req.WithPayload && req.Wait != nil {
		v.add("with_payload", "cannot be combined with wait")
	}
	if err := v.err(); err != nil {
		return nil, err
	}
	var found query.Execution
	var err error
	if req.Wait != nil {
		releaseMemory(ctx, req)
		found.Row, err = query.WaitExecution(ctx, s.events, id, eventlog.Wait{Timeout: wait, Stop: s.stopping, Stale: req.Stale})
	} else {
		found, err = query.GetExecution(ctx, s.shards, id, req.Stale, req.WithPayload)
	}
	if err != nil {
		return nil, err
	}
	return &carillonv1.GetExecutionResponse{Execution: showExecution(found, true)}, nil
}

func showExecution(found query.Execution, withResult bool) *carillonv1.Execution {
	shown := executionOf(found.Row, fsm.ExecutionID(found.Row), withResult)
	shown.Payload = found.Payload
	return shown
}

func (s *executionService) cancelExecution(
	ctx context.Context, req *carillonv1.CancelExecutionRequest,
) (*carillonv1.CancelExecutionResponse, error) {
	var v violations
	id := v.execution("id", req.Id)
	v.text("reason", req.Reason, maxReasonBytes)
	if err := v.err(); err != nil {
		return nil, err
	}
	err := retryIfMoved(func() error {
		found, err := query.GetExecution(ctx, s.shards, id, false, false)
		if err != nil {
			return err
		}
		cmd := newCommand(ctx)
		cmd.CancelExecution = &storagev1.CancelExecution{ExecutionId: req.Id, Hint: found.Key, Reason: req.Reason}
		items, err := s.shards.proposeItems(ctx, s.shards.shardOfExecution(id), cmd, 1)
		if err == nil && items[0].Refusal != nil {
			err = &shard.Refused{Refusal: items[0].Refusal}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	found, err := query.GetExecution(ctx, s.shards, id, false, false)
	if err != nil {
		return nil, err
	}
	return &carillonv1.CancelExecutionResponse{Execution: showExecution(found, true)}, nil
}

func (s *executionService) listExecutions(
	ctx context.Context, req *carillonv1.ListExecutionsRequest,
) (*carillonv1.ListExecutionsResponse, error) {
	var v violations
	limit := v.pageSize(req.PageSize)
	if req.Payloads {
		limit = min(limit, maxPayloadPage)
	}
	v.optionalName("tenant", req.Tenant)
	v.optionalName("job_id", req.JobId)
	v.optionalName("queue", req.Queue)
	if _, ok := carillonv1.ExecutionState_name[int32(req.State)]; !ok {
		v.add("state", "is %d, which is not a valid state", req.State)
	}
	if _, ok := carillonv1.ExecutionKind_name[int32(req.Kind)]; !ok {
		v.add("kind", "is %d, which is not a valid kind", req.Kind)
	}
	v.deadReason("dead_reason", req.DeadReason)
	v.text("error_contains", req.ErrorContains, maxReasonBytes)
	v.deadGroup("dead_group", req.DeadGroup)
	labels := v.labelFilters("label", req.Label)
	before := v.instant("dead_before", req.DeadBefore, s.clock.NowMS())
	if err := v.err(); err != nil {
		return nil, err
	}
	filter := fsm.ExecutionFilter{
		Tenant: req.Tenant, JobID: req.JobId, Queue: req.Queue, State: storagev1.ExecutionState(req.State),
		Kind: storagev1.ExecutionKind(req.Kind), Reason: storagev1.DeadReason(req.DeadReason),
		DeadBeforeMS: before, ErrorContains: req.ErrorContains, DeadGroup: req.DeadGroup,
	}
	if filter.Tenant == "" {
		filter.Tenant = defaultName
	}
	paging := query.Paging{Token: req.PageToken, Limit: limit, Stale: req.Stale}
	executions, next, err := query.ListExecutions(ctx, s.shards, filter, labels, req.Payloads, paging,
		func(found query.Execution) *carillonv1.Execution { return showExecution(found, false) })
	if err != nil {
		return nil, err
	}
	return &carillonv1.ListExecutionsResponse{Executions: executions, NextPageToken: next}, nil
}
