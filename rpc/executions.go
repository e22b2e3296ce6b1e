package rpc

import (
	"context"
	"slices"
	"strconv"

	"github.com/carillon-scheduler/carillon/fsm"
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
	if req.Wait != nil {
		releaseMemory(ctx, req)
		found, err := s.results.waitExecution(ctx, id, req.Stale, wait)
		if err != nil {
			return nil, err
		}
		return &carillonv1.GetExecutionResponse{Execution: found}, nil
	}
	found, err := s.readExecution(ctx, id, req)
	if err != nil {
		return nil, err
	}
	return &carillonv1.GetExecutionResponse{Execution: found}, nil
}

// readExecution reads an execution with its result, and with its payload if req asks for that.
func (s *executionService) readExecution(
	ctx context.Context, id fsm.Identity, req *carillonv1.GetExecutionRequest,
) (*carillonv1.Execution, error) {
	var found *carillonv1.Execution
	err := s.shards.View(ctx, s.shards.shardOfExecution(id), req.Stale, func(r fsm.Reader) error {
		found = nil
		if e, _, ok := fsm.Find(r, req.Id); ok {
			found = executionOf(e, req.Id, true)
			if req.WithPayload {
				found.Payload, _ = fsm.Payload(r, e.Tenant, e.JobId, e.Incarnation, e.Template)
			}
		}
		return nil
	})
	if err == nil && found == nil {
		err = notFound("no execution %q", req.Id)
	}
	return found, err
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
	shardID := s.shards.shardOfExecution(id)
	err := retryIfMoved(func() error {
		var hint []byte
		err := s.shards.View(ctx, shardID, false, func(r fsm.Reader) error {
			_, key, ok := fsm.Find(r, req.Id)
			if !ok {
				return notFound("no execution %q", req.Id)
			}
			hint = append([]byte(nil), key...)
			return nil
		})
		if err != nil {
			return err
		}
		cmd := callOf(ctx).command()
		cmd.CancelExecution = &storagev1.CancelExecution{ExecutionId: req.Id, Hint: hint, Reason: req.Reason}
		items, err := s.shards.proposeItems(ctx, shardID, cmd, 1)
		if err == nil && items[0].Refusal != nil {
			err = &shard.Refused{Refusal: items[0].Refusal}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	found, err := s.readExecution(ctx, id, &carillonv1.GetExecutionRequest{Id: req.Id})
	if err != nil {
		return nil, err
	}
	return &carillonv1.CancelExecutionResponse{Execution: found}, nil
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
	shards := s.shards.Shards()
	if filter.JobID != "" {
		shards = []uint32{s.shards.ShardOf(filter.Tenant, filter.JobID)}
	}
	// The group extends the list's name, so that page tokens of lists without one stay valid across releases.
	list := listing[*carillonv1.Execution]{
		id: listID(append([]string{
			"executions" + filter.DeadGroup, filter.Tenant, filter.JobID, filter.Queue, strconv.Itoa(int(filter.State)),
			strconv.Itoa(int(filter.Kind)), strconv.Itoa(int(filter.Reason)), strconv.FormatInt(before, 10), filter.ErrorContains,
		}, req.Label...)...),
		shards: slices.Clone(shards), stale: req.Stale, limit: limit,
		read: func(r fsm.Reader, cursor []byte, limit int) shardPage[*carillonv1.Execution] {
			found, next := fsm.ListExecutionsByLabel(r, filter, labels, cursor, limit, maxRowsPerPage)
			page := shardPage[*carillonv1.Execution]{next: next}
			for _, e := range found {
				shown := executionOf(e, fsm.ExecutionID(e), false)
				if req.Payloads {
					shown.Payload, _ = fsm.Payload(r, e.Tenant, e.JobId, e.Incarnation, e.Template)
				}
				page.items = append(page.items, shown)
			}
			return page
		},
	}
	executions, next, err := list.page(ctx, s.shards, req.PageToken)
	if err != nil {
		return nil, err
	}
	return &carillonv1.ListExecutionsResponse{Executions: executions, NextPageToken: next}, nil
}
