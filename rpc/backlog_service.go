package rpc

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/backend"
	"github.com/carillon-scheduler/carillon/internal/query"
	"github.com/carillon-scheduler/carillon/internal/shard"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// filterTaskWait is how long a call waits for a task by filter. It is short so that callers can show progress.
const filterTaskWait = 2 * time.Second

// backlogService implements BacklogService: it retries an execution early, cancels executions or deletes jobs by filter, and
// groups dead letters.
type backlogService struct {
	shards shardClient
	tasks  backend.TaskRunner
	clock  timeSource
	log    *slog.Logger
	// countingAll is a semaphore that lets one call at a time examine all of a tenant's dead letters.
	countingAll oneAtATime
}

func (s *backlogService) retryExecution(ctx context.Context, req *carillonv1.RetryExecutionRequest) (*carillonv1.RetryExecutionResponse, error) {
	var v violations
	id := v.execution("id", req.Id)
	v.key("idempotency_key", req.IdempotencyKey)
	if err := v.err(); err != nil {
		return nil, err
	}
	var found query.Retry
	err := retryIfMoved(func() (err error) {
		if found, err = query.GetRetry(ctx, s.shards, id, req.IdempotencyKey); err != nil || found.Key == nil {
			return err
		}
		cmd := newCommand(ctx)
		cmd.RetryExecution = &storagev1.RetryExecution{ExecutionId: req.Id, IdempotencyKey: req.IdempotencyKey, Hint: found.Key}
		if _, err = s.shards.propose(ctx, s.shards.shardOfExecution(id), cmd); err != nil {
			return err
		}
		found, err = query.GetRetry(ctx, s.shards, id, req.IdempotencyKey)
		return shard.PartlyDone(err)
	})
	if err != nil {
		return nil, err
	}
	if found.Paused {
		warnOfState(ctx, "execution_paused", "the execution is ready, but will not start while its job, queue or tenant is paused or a "+
			"pause rule matches it; 'carillon jobs get' shows the pause to end")
	}
	return &carillonv1.RetryExecutionResponse{Execution: executionOf(found.Row, req.Id, true)}, nil
}

func (s *backlogService) cancelExecutions(
	ctx context.Context, req *carillonv1.CancelExecutionsRequest,
) (*carillonv1.CancelExecutionsResponse, error) {
	task, err := s.runFilterTask(ctx, storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS, req, req.Reason)
	if err != nil {
		return nil, err
	}
	return &carillonv1.CancelExecutionsResponse{Task: task}, nil
}

func (s *backlogService) deleteJobs(ctx context.Context, req *carillonv1.DeleteJobsRequest) (*carillonv1.DeleteJobsResponse, error) {
	task, err := s.runFilterTask(ctx, storagev1.TaskKind_TASK_KIND_DELETE_JOBS, req, "")
	if err != nil {
		return nil, err
	}
	return &carillonv1.DeleteJobsResponse{Task: task}, nil
}

// filterTaskRequest is what CancelExecutions and DeleteJobs have in common.
type filterTaskRequest interface {
	GetFilter() *carillonv1.JobFilter
	GetRequestId() string
	GetDryRun() bool
}

// filterTaskTexts has the log message for each kind of task.
var filterTaskTexts = map[storagev1.TaskKind]string{
	storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS: "executions cancelled",
	storagev1.TaskKind_TASK_KIND_DELETE_JOBS:       "jobs deleted",
}

// runFilterTask starts a task, or joins the one with the same request id, and returns its progress.
func (s *backlogService) runFilterTask(
	ctx context.Context, kind storagev1.TaskKind, req filterTaskRequest, reason string,
) (*carillonv1.Task, error) {
	var v violations
	v.key("request_id", req.GetRequestId())
	v.text("reason", reason, maxReasonBytes)
	filter := v.taskFilter(req.GetFilter())
	if err := v.err(); err != nil {
		return nil, err
	}
	id := cmp.Or(req.GetRequestId(), newID())
	start := &storagev1.StartTask{
		// A tenant's name has no tilde, so two tenants never share a task.
		Id:   taskPrefix[kind] + filter.Tenant + "~" + callerOf(ctx).owned(id),
		Kind: kind, Filter: filter, DryRun: req.GetDryRun(), Reason: reason,
	}
	start.Origin = originOf(ctx)
	progress, err := awaitTaskFor(ctx, filterTaskWait, func(ctx context.Context) (backend.TaskProgress, error) { return s.tasks.RunTask(ctx, start) })
	if !start.DryRun && !shard.NothingDone(err) {
		// The audit record does not say how many were affected.
		s.log.Info(filterTaskTexts[kind], slog.String("request", id), slog.Uint64("done", progress.Done),
			slog.Bool("finished", progress.Finished),
			slog.Group("filter", "tenant", filter.Tenant, "queue", filter.Queue, "id_prefix", filter.IdPrefix, "labels", len(filter.Labels)))
	}
	if err != nil {
		return nil, err
	}
	task := taskOf(progress)
	task.Id = id
	if !callerOf(ctx).mayRead(filter.Tenant, access.All) {
		task.SeenCount = task.DoneCount // it also counts the matching ids in other queues
	}
	return task, nil
}

// taskFilter validates and translates the filter of a task. Labels are sorted, because the filter is part of the task's
// identity and their order has no meaning.
func (v *violations) taskFilter(f *carillonv1.JobFilter) *storagev1.Filter {
	if f == nil {
		v.add("filter", "is required")
		return nil
	}
	v.optionalName("filter.tenant", f.Tenant)
	v.optionalName("filter.queue", f.Queue)
	v.optionalName("filter.id_prefix", f.IdPrefix)
	if !f.All && f.Queue == "" && f.IdPrefix == "" && len(f.Label) == 0 {
		v.add("filter", "is empty; give a queue, a label or an id_prefix, or set all to select the whole tenant")
	}
	filter := &storagev1.Filter{Tenant: cmp.Or(f.Tenant, defaultName), Queue: f.Queue, IdPrefix: f.IdPrefix}
	for _, l := range v.labelFilters("filter.label", slices.Compact(slices.Sorted(slices.Values(f.Label)))) {
		filter.Labels = append(filter.Labels, &storagev1.LabelSelector{Key: l.Key, Value: l.Value, AnyValue: l.AnyValue})
	}
	return filter
}
