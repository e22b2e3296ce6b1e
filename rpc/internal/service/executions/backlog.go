package executions

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/api/access"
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
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// This file implements BacklogService: it retries executions early, cancels executions or deletes jobs by filter, and groups failures.

// filterTaskWait is how long a call waits for a task by filter. It is short so that callers can show progress.
const filterTaskWait = 2 * time.Second

// Backlog has a method for each call. It is safe for concurrent use.
type Backlog struct {
	Level  *propose.LevelGate
	Shards propose.Client
	Tasks  backend.TaskRunner
	Clock  backend.Clock
	Log    *slog.Logger
	// countingAll is a semaphore that lets one call at a time examine all of a tenant's dead letters.
	countingAll guard.OneAtATime
}

func (s *Backlog) RetryExecution(ctx context.Context, req *carillonv1.RetryExecutionRequest) (*carillonv1.RetryExecutionResponse, error) {
	var v validate.Violations
	id := v.Execution("id", req.Id)
	v.Key("idempotency_key", req.IdempotencyKey)
	if err := v.Err(); err != nil {
		return nil, err
	}
	var found reads.Retry
	var suspension *storagev1.Suspension
	err := propose.RetryIfMoved(func() (err error) {
		if found, err = reads.GetRetry(ctx, s.Shards, id, req.IdempotencyKey); err != nil || found.Key == nil {
			return err
		}
		suspension = found.Row.Suspension
		cmd := call.NewCommand(ctx)
		cmd.RetryExecution = &storagev1.RetryExecution{ExecutionId: req.Id, IdempotencyKey: req.IdempotencyKey, Hint: found.Key}
		if _, err = s.Shards.Propose(ctx, s.Shards.ShardOfExecution(id), cmd); err != nil {
			return err
		}
		found, err = reads.GetRetry(ctx, s.Shards, id, req.IdempotencyKey)
		return shard.PartlyDone(err)
	})
	if err != nil {
		return nil, err
	}
	if suspension != nil {
		call.WarnOfState(ctx, "execution_suspended", "the handler was suspended at %q, and a retry does not end a sleep or a wait, so it "+
			"will only wait again unless its code has changed; 'carillon jobs explain' shows what it waits for", suspension.Name)
	}
	if found.Paused {
		call.WarnOfState(ctx, "execution_paused", "the execution is ready, but will not start while its job, queue or tenant is paused or a "+
			"pause rule matches it; 'carillon jobs get' shows the pause to end")
	}
	return &carillonv1.RetryExecutionResponse{Execution: convert.Execution(found.Row, req.Id, true)}, nil
}

func (s *Backlog) RetryExecutions(
	ctx context.Context, req *carillonv1.RetryExecutionsRequest,
) (*carillonv1.RetryExecutionsResponse, error) {
	var v validate.Violations
	if req.Where == nil {
		v.Add("where", "is required")
		return nil, v.Err()
	}
	where := s.taskSelection(&v, req, req.All)
	where.Suspended = cmp.Or(where.Suspended, new(false))
	if len(where.States) == 0 {
		where.States = []storagev1.ExecutionState{storagev1.ExecutionState_EXECUTION_STATE_RETRYING}
	}
	v.WhereMayMatch(where, "executions that wait for a retry", func(state storagev1.ExecutionState) bool {
		return state == storagev1.ExecutionState_EXECUTION_STATE_RETRYING && !where.GetSuspended()
	})
	task, err := s.runFilterTask(ctx, v, storagev1.TaskKind_TASK_KIND_RETRY_EXECUTIONS, where, req, "")
	if err != nil {
		return nil, err
	}
	return &carillonv1.RetryExecutionsResponse{Task: task}, nil
}

func (s *Backlog) CancelExecutions(
	ctx context.Context, req *carillonv1.CancelExecutionsRequest,
) (*carillonv1.CancelExecutionsResponse, error) {
	var v validate.Violations
	if req.Where != nil && req.Filter != nil {
		v.Add("where", "cannot be combined with filter")
	}
	filter := s.taskSelection(&v, req, req.Filter.GetAll() || req.Where != nil && req.All)
	if req.Where != nil {
		v.WhereMayMatch(filter, "unfinished executions", func(state storagev1.ExecutionState) bool {
			return state < storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED
		})
	}
	task, err := s.runFilterTask(ctx, v, storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS, filter, req, req.Reason)
	if err != nil {
		return nil, err
	}
	return &carillonv1.CancelExecutionsResponse{Task: task}, nil
}

func (s *Backlog) DeleteJobs(ctx context.Context, req *carillonv1.DeleteJobsRequest) (*carillonv1.DeleteJobsResponse, error) {
	var v validate.Violations
	filter := s.taskSelection(&v, req, req.Filter.GetAll())
	task, err := s.runFilterTask(ctx, v, storagev1.TaskKind_TASK_KIND_DELETE_JOBS, filter, req, "")
	if err != nil {
		return nil, err
	}
	return &carillonv1.DeleteJobsResponse{Task: task}, nil
}

// taskSelection validates and translates the filter of a task, which may select the whole tenant only if all is set.
func (s *Backlog) taskSelection(v *validate.Violations, req filterTaskRequest, all bool) *storagev1.Selection {
	where := v.Selection(req, s.Clock.NowMS())
	switch {
	case where == nil:
		v.Add("filter", "is required")
	case all || !proto.Equal(where, &storagev1.Selection{Tenant: where.Tenant}):
	case validate.WhereOf(req) != nil:
		v.Add("where", "is empty; give a filter, or set all to select the whole tenant")
	default:
		v.Add("filter", "is empty; give a queue, a label or an id_prefix, or set all to select the whole tenant")
	}
	return where
}

// filterTaskRequest is what RetryExecutions, CancelExecutions and DeleteJobs have in common.
type filterTaskRequest interface {
	proto.Message
	GetRequestId() string
	GetDryRun() bool
}

// filterTaskTexts has the log message for each kind of task.
var filterTaskTexts = map[storagev1.TaskKind]string{
	storagev1.TaskKind_TASK_KIND_RETRY_EXECUTIONS:  "executions retried",
	storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS: "executions cancelled",
	storagev1.TaskKind_TASK_KIND_DELETE_JOBS:       "jobs deleted",
}

// runFilterTask starts a task, or joins the one with the same request id, and returns its progress. v has the violations of the filter.
func (s *Backlog) runFilterTask(
	ctx context.Context, v validate.Violations, kind storagev1.TaskKind, where *storagev1.Selection, req filterTaskRequest, reason string,
) (*carillonv1.Task, error) {
	v.Key("request_id", req.GetRequestId())
	v.Text("reason", reason, limits.MaxReasonBytes)
	if err := v.Err(); err != nil {
		return nil, err
	}
	filter := validate.TaskFilter(req, where)
	if err := s.Level.RequireFilter(ctx, filter); err != nil {
		return nil, err
	}
	id := cmp.Or(req.GetRequestId(), propose.NewID())
	start := &storagev1.StartTask{
		// A tenant's name has no tilde, so two tenants never share a task.
		Id:   propose.TaskPrefix[kind] + filter.Tenant + "~" + guard.CallerOf(ctx).Owned(id),
		Kind: kind, Filter: filter, DryRun: req.GetDryRun(), Reason: reason,
	}
	start.Origin = call.Origin(ctx)
	progress, err := propose.AwaitTaskFor(ctx, filterTaskWait, func(ctx context.Context) (backend.TaskProgress, error) { return s.Tasks.RunTask(ctx, start) })
	if !start.DryRun && !shard.NothingDone(err) {
		// The audit record does not say how many were affected.
		s.Log.Info(filterTaskTexts[kind], slog.String("request", id), slog.Uint64("done", progress.Done),
			slog.Bool("finished", progress.Finished),
			slog.Group("filter", "tenant", filter.Tenant, "queue", filter.Queue, "id_prefix", filter.IdPrefix, "labels", len(filter.Labels)))
	}
	if err != nil {
		return nil, err
	}
	task := propose.TaskOf(progress)
	task.Id = id
	if !guard.CallerOf(ctx).MayRead(filter.Tenant, access.All) {
		task.SeenCount = task.DoneCount // it also counts the matching ids in other queues
	}
	return task, nil
}
