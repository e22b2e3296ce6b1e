// Package executions implements ExecutionService: it reads and cancels executions, and requeues or purges dead letters. It also has
// BacklogService, and the calls of JournalService that read journals and send signals.
package executions

import (
	"context"
	"log/slog"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
	"github.com/carillon-scheduler/carillon/shard/reads"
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
	var found reads.Execution
	var err error
	if req.Wait != nil {
		call.From(ctx).ReleaseBody()
		found.Row, err = reads.WaitExecution(ctx, s.Events, id, eventlog.Wait{Timeout: wait, Stop: s.Stopping, Stale: req.Stale})
	} else {
		found, err = reads.GetExecution(ctx, s.Shards, id, req.Stale, req.WithPayload)
	}
	if err == nil && req.WithSummary {
		found.Summary, err = reads.SummarizeExecution(ctx, s.Shards, found.Row, req.Stale)
	}
	if err != nil {
		return nil, explainMissing(ctx, req.Id, err)
	}
	return &carillonv1.GetExecutionResponse{Execution: showExecution(found, true)}, nil
}

func showExecution(found reads.Execution, withResult bool) *carillonv1.Execution {
	shown := convert.Execution(found.Row, keys.ExecutionID(found.Row), withResult)
	if shown.JobSummary = found.Summary; withResult || found.Summary != nil {
		shown.ItemValue = reads.ItemValue(found.Row)
	}
	if found.Summary != nil {
		shown.TaskName = rows.TaskNameOf(found.Row).Name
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
		found, err := reads.GetExecution(ctx, s.Shards, id, false, false)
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
	found, err := reads.GetExecution(ctx, s.Shards, id, false, false)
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
	where := guard.LimitTaskFilter(ctx, v.Selection(req, s.Clock.NowMS()))
	v.NewestFirst(req.NewestFirst, req.Stale || req.MaxStaleness != nil)
	if req.NewestFirst && req.Where != nil {
		v.WhereMayMatch(where, "finished executions", func(state storagev1.ExecutionState) bool {
			return state >= storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED
		})
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	list := reads.ExecutionList(req, where)
	paging := reads.Paging{Token: req.PageToken, Limit: limit, Stale: req.Stale, WithSummary: req.WithSummary}
	if req.NewestFirst {
		return s.listFinished(ctx, list, where, req.Payloads, paging)
	}
	executions, next, err := reads.ListExecutions(ctx, s.Shards, list, where, req.Payloads, paging,
		func(found reads.Execution) *carillonv1.Execution { return showExecution(found, false) })
	if err != nil {
		return nil, err
	}
	return &carillonv1.ListExecutionsResponse{Executions: executions, NextPageToken: next}, nil
}

func (s *Service) listFinished(
	ctx context.Context, list shard.List, where *storagev1.Selection, withPayloads bool, paging reads.Paging,
) (*carillonv1.ListExecutionsResponse, error) {
	page, next, err := reads.ListFinishedExecutions(ctx, s.Shards, list, where, withPayloads, paging)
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
