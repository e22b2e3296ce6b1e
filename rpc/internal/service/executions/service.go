// Package executions implements ExecutionService: it reads and cancels executions, and requeues or purges dead letters.
// It also has the calls of JournalService that read journals and send signals.
package executions

import (
	"context"
	"log/slog"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/server/backend"
	"github.com/carillon-scheduler/carillon/internal/shard"
	"github.com/carillon-scheduler/carillon/internal/shard/eventlog"
	"github.com/carillon-scheduler/carillon/internal/shard/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// Service has a method for each call. It is safe for concurrent use.
type Service struct {
	Level      *propose.LevelGate
	Shards     propose.Client
	Tasks      backend.TaskRunner
	Clock      backend.Clock
	MaxPayload int
	// Events and stopping serve GetExecution with a wait.
	Events   *eventlog.Reader
	Stopping <-chan struct{}
	Log      *slog.Logger
}

func (s *Service) GetExecution(ctx context.Context, req *carillonv1.GetExecutionRequest) (*carillonv1.GetExecutionResponse, error) {
	var v validate.Violations
	id := v.Execution("id", req.Id)
	wait := v.ResultWait(req.Wait, 0)
	if req.WithPayload && req.Wait != nil {
		v.Add("with_payload", "cannot be combined with wait")
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	var found query.Execution
	var err error
	if req.Wait != nil {
		call.ReleaseMemory(ctx, req)
		found.Row, err = query.WaitExecution(ctx, s.Events, id, eventlog.Wait{Timeout: wait, Stop: s.Stopping, Stale: req.Stale})
	} else {
		found, err = query.GetExecution(ctx, s.Shards, id, req.Stale, req.WithPayload)
	}
	if err == nil && req.WithSummary {
		found.Summary, err = query.SummarizeExecution(ctx, s.Shards, found.Row, req.Stale)
	}
	if err != nil {
		return nil, explainMissing(ctx, req.Id, err)
	}
	return &carillonv1.GetExecutionResponse{Execution: showExecution(found, true)}, nil
}

func showExecution(found query.Execution, withResult bool) *carillonv1.Execution {
	shown := convert.Execution(found.Row, fsm.ExecutionID(found.Row), withResult)
	if shown.JobSummary = found.Summary; withResult || found.Summary != nil {
		shown.ItemValue = query.ItemValue(found.Row)
	}
	if found.Summary != nil {
		shown.TaskName = fsm.TaskNameOf(found.Row).Name
	}
	shown.Payload = found.Payload
	shown.BlockedCount, shown.BlockedJobIds = found.Blocked.Count, found.Blocked.JobIDs
	return shown
}

func (s *Service) CancelExecution(
	ctx context.Context, req *carillonv1.CancelExecutionRequest,
) (*carillonv1.CancelExecutionResponse, error) {
	var v validate.Violations
	id := v.Execution("id", req.Id)
	v.Text("reason", req.Reason, limits.MaxReasonBytes)
	if err := v.Err(); err != nil {
		return nil, err
	}
	err := propose.RetryIfMoved(func() error {
		found, err := query.GetExecution(ctx, s.Shards, id, false, false)
		if err != nil {
			return explainMissing(ctx, req.Id, err)
		}
		if req.SkipCleanup {
			if err := checkSkipCleanup(found.Row); err != nil {
				return err
			}
		}
		cmd := call.NewCommand(ctx)
		cmd.CancelExecution = &storagev1.CancelExecution{ExecutionId: req.Id, Hint: found.Key, Reason: req.Reason, SkipCleanup: req.SkipCleanup}
		items, err := s.Shards.ProposeItems(ctx, s.Shards.ShardOfExecution(id), cmd, 1)
		if err == nil && items[0].Refusal != nil {
			err = &shard.Refused{Refusal: items[0].Refusal}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	found, err := query.GetExecution(ctx, s.Shards, id, false, false)
	if err != nil {
		return nil, err
	}
	return &carillonv1.CancelExecutionResponse{Execution: showExecution(found, true)}, nil
}

func (s *Service) ListExecutions(
	ctx context.Context, req *carillonv1.ListExecutionsRequest,
) (*carillonv1.ListExecutionsResponse, error) {
	var v validate.Violations
	limit := v.PageSize(req.PageSize)
	if req.Payloads {
		limit = min(limit, limits.MaxPayloadPage)
	}
	v.OptionalName("tenant", req.Tenant)
	v.OptionalName("job_id", req.JobId)
	v.OptionalName("queue", req.Queue)
	v.Text("sequence_key", req.SequenceKey, limits.MaxKeyBytes)
	if _, ok := carillonv1.ExecutionState_name[int32(req.State)]; !ok {
		v.Add("state", "is %d, which is not a valid state", req.State)
	}
	if _, ok := carillonv1.ExecutionKind_name[int32(req.Kind)]; !ok {
		v.Add("kind", "is %d, which is not a valid kind", req.Kind)
	}
	v.DeadReason("dead_reason", req.DeadReason)
	v.Text("error_contains", req.ErrorContains, limits.MaxReasonBytes)
	v.DeadGroup("dead_group", req.DeadGroup)
	labels := v.LabelFilters("label", req.Label)
	before := v.Instant("dead_before", req.DeadBefore, s.Clock.NowMS())
	finishedSince := v.Instant("finished_since", req.FinishedSince, s.Clock.NowMS())
	finishedBefore := v.End("finished_before", req.FinishedBefore, finishedSince, s.Clock.NowMS())
	v.Text("handler", req.Handler, limits.MaxHeaderValueBytes)
	v.NewestFirst(req.NewestFirst, req.Stale || req.MaxStaleness != nil)
	isUnfinished := req.State != carillonv1.ExecutionState_EXECUTION_STATE_UNSPECIFIED && req.State < carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED
	if isUnfinished && (req.NewestFirst || finishedSince != 0 || finishedBefore != 0) {
		v.Add("state", "is not a final state, but only finished executions can be listed newest first or by time")
	}
	where := s.listedWhere(&v, req)
	if err := v.Err(); err != nil {
		return nil, err
	}
	filter := fsm.ExecutionFilter{
		Tenant: req.Tenant, JobID: req.JobId, Queue: req.Queue, State: storagev1.ExecutionState(req.State),
		Kind: storagev1.ExecutionKind(req.Kind), Reason: storagev1.DeadReason(req.DeadReason),
		DeadBeforeMS: before, ErrorContains: req.ErrorContains, DeadGroup: req.DeadGroup, SequenceKey: req.SequenceKey,
		FinishedSinceMS: finishedSince, FinishedBeforeMS: finishedBefore, Handler: req.Handler, Suspended: req.Suspended,
	}
	if filter.Tenant == "" {
		filter.Tenant = limits.DefaultName
	}
	if where != nil {
		filter = fsm.FilterOf(guard.LimitTaskFilter(ctx, where))
	}
	paging := query.Paging{Token: req.PageToken, Limit: limit, Stale: req.Stale, WithSummary: req.WithSummary}
	if req.NewestFirst {
		return s.listFinished(ctx, filter, labels, req.Payloads, paging)
	}
	executions, next, err := query.ListExecutions(ctx, s.Shards, filter, labels, req.Payloads, paging,
		func(found query.Execution) *carillonv1.Execution { return showExecution(found, false) })
	if err != nil {
		return nil, err
	}
	return &carillonv1.ListExecutionsResponse{Executions: executions, NextPageToken: next}, nil
}

// listedWhere validates and translates the field "where" of a list. It returns nil if that is not set.
func (s *Service) listedWhere(v *validate.Violations, req *carillonv1.ListExecutionsRequest) *storagev1.Selection {
	if req.Where == nil {
		return nil
	}
	where := v.Where(req.Where, s.Clock.NowMS())
	v.OnlyWhere(req, where, "tenant", "job_id", "queue", "sequence_key", "state", "kind", "dead_reason", "dead_before", "error_contains",
		"dead_group", "label", "finished_since", "finished_before", "handler", "suspended")
	if req.NewestFirst {
		v.WhereMayMatch(where, "finished executions", func(state storagev1.ExecutionState) bool {
			return state >= storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED
		})
	}
	return where
}

func (s *Service) listFinished(
	ctx context.Context, filter fsm.ExecutionFilter, labels []fsm.LabelFilter, withPayloads bool, paging query.Paging,
) (*carillonv1.ListExecutionsResponse, error) {
	page, next, err := query.ListFinishedExecutions(ctx, s.Shards, filter, labels, withPayloads, paging)
	if err != nil {
		return nil, err
	}
	call.WarnOfTrimmedEvents(ctx, next, page.KnownFromMS)
	res := &carillonv1.ListExecutionsResponse{
		NextPageToken: next, KnownFrom: convert.OptionalTime(page.KnownFromMS), SearchedTo: convert.OptionalTime(page.SearchedToMS),
	}
	for _, found := range page.List {
		res.Executions = append(res.Executions, showExecution(*found, false))
	}
	return res, nil
}
