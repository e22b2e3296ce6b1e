package rpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/backend"
	"github.com/carillon-scheduler/carillon/internal/shard"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// taskWait is how long a call waits for its bulk operation to finish before it returns the progress so far.
const taskWait = 20 * time.Second

func (s *executionService) requeueDeadLetters(
	ctx context.Context, req *carillonv1.RequeueDeadLettersRequest,
) (*carillonv1.RequeueDeadLettersResponse, error) {
	var v violations
	v.optionalName("to_queue", req.ToQueue)
	v.size("payload", len(req.Payload), s.maxPayload)
	v.printable("content_type", req.GetContentType(), maxContentTypeBytes)
	task, err := s.deadLetters(ctx, v, storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD, req, &storagev1.DeadLetterOrder{
		Queue: req.ToQueue, HasPayload: req.Payload != nil, Payload: req.Payload,
		HasContentType: req.ContentType != nil, ContentType: req.GetContentType(),
	})
	if err != nil {
		return nil, err
	}
	return &carillonv1.RequeueDeadLettersResponse{Task: task}, nil
}

func (s *executionService) purgeDeadLetters(
	ctx context.Context, req *carillonv1.PurgeDeadLettersRequest,
) (*carillonv1.PurgeDeadLettersResponse, error) {
	task, err := s.deadLetters(ctx, violations{}, storagev1.TaskKind_TASK_KIND_PURGE_DEAD, req, &storagev1.DeadLetterOrder{})
	if err != nil {
		return nil, err
	}
	return &carillonv1.PurgeDeadLettersResponse{Task: task}, nil
}

// selection is what requeue and purge have in common.
type selection interface {
	GetExecutionIds() []string
	GetFilter() *carillonv1.DeadLetterFilter
	GetGroup() *carillonv1.DeadLetterGroupFilter
	GetRequestId() string
	GetRequestedBy() string
}

// filterOf returns the filter of a selection by filter or by group, and nil for a selection by ids.
func filterOf(req selection) *carillonv1.DeadLetterFilter {
	if group := req.GetGroup(); group != nil {
		return cmp.Or(group.Filter, &carillonv1.DeadLetterFilter{})
	}
	return req.GetFilter()
}

// deadLetters requeues or purges dead letters, immediately if they are given by id and as a durable task if by filter. order
// holds the changes for requeued executions, and v the violations already found in it. The requester and request id are
// added to order here.
func (s *executionService) deadLetters(
	ctx context.Context, v violations, kind storagev1.TaskKind, req selection, order *storagev1.DeadLetterOrder,
) (*carillonv1.Task, error) {
	v.key("request_id", req.GetRequestId())
	v.text("requested_by", req.GetRequestedBy(), maxByBytes)
	ids, filter, group := req.GetExecutionIds(), filterOf(req), req.GetGroup()
	v.deadGroup("group.id", group.GetId())
	switch {
	case group != nil && (len(ids) > 0 || req.GetFilter() != nil):
		v.add("group", "cannot be combined with execution_ids or filter; use group.filter to narrow it")
	case group != nil && group.Id == "":
		v.add("group.id", "is required")
	case len(ids) > 0 && filter != nil:
		v.add("filter", "cannot be combined with execution_ids; set only one of them")
	case len(ids) == 0 && filter == nil:
		v.add("filter", "is required unless execution_ids are given")
	case len(ids) > maxDeadLetterIDs:
		v.add("execution_ids", "has %d ids; at most %d are allowed", len(ids), maxDeadLetterIDs)
	}
	selected := v.filter(filter, s.clock.NowMS())
	if err := v.err(); err != nil {
		return nil, err
	}
	if group != nil {
		if err := s.level.require(ctx, "selecting dead letters by group"); err != nil {
			return nil, err
		}
		selected.DeadGroup = group.Id
	}
	id := req.GetRequestId()
	if id == "" {
		id = newID()
	}
	order.By, order.RequestId = req.GetRequestedBy(), id
	if filter == nil {
		task, err := s.deadLettersByID(ctx, kind, order, ids)
		if task != nil && !shard.NothingDone(err) {
			s.logDeadLetterRequest(kind, order, task, slog.Int("ids", len(ids)))
		}
		if err != nil {
			return nil, err
		}
		return task, nil
	}
	// The task id has a prefix because the same request id may be used for a requeue and for a purge.
	taskID := taskPrefix[kind] + callerOf(ctx).owned(id)
	progress, err := awaitTask(ctx, func(ctx context.Context) (backend.TaskProgress, error) {
		return s.tasks.RunTask(ctx, &storagev1.StartTask{Id: taskID, Kind: kind, Filter: selected, Order: order, Origin: originOf(ctx)})
	})
	task := taskOf(progress)
	task.Id = id
	warnNotRequeued(ctx, progress.Refused, "each conflicts with an unfinished job that has its unique key, belongs to a deleted job "+
		"or is in a draining queue; requeue one by its id to see which")
	if !shard.NothingDone(err) {
		s.logDeadLetterRequest(kind, order, task, slog.Group("filter", "tenant", selected.Tenant, "queue", selected.Queue, "job", selected.JobId,
			"before_ms", selected.BeforeMs, "by_error_text", selected.ErrorContains != "" || group != nil, "reason", selected.Reason.String()))
	}
	if err != nil {
		return nil, err
	}
	return task, nil
}

func warnNotRequeued(ctx context.Context, count uint64, why string) {
	if count > 0 {
		warnOfState(ctx, "not_requeued", "%d of the dead letters could not be requeued: %s", count, why)
	}
}

// logDeadLetterRequest logs how many dead letters a request handled, which its audit record does not say.
func (s *executionService) logDeadLetterRequest(kind storagev1.TaskKind, order *storagev1.DeadLetterOrder, task *carillonv1.Task, which slog.Attr) {
	message := "dead letters requeued"
	if kind == storagev1.TaskKind_TASK_KIND_PURGE_DEAD {
		message = "dead letters purged"
	}
	s.log.Info(message, slog.String("by", order.By), slog.String("request", order.RequestId), slog.Uint64("done", task.DoneCount),
		slog.Bool("finished", task.Finished), which)
}

var taskPrefix = map[storagev1.TaskKind]string{
	storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD:      "requeue:",
	storagev1.TaskKind_TASK_KIND_PURGE_DEAD:        "purge:",
	storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS: "cancel:",
	storagev1.TaskKind_TASK_KIND_DELETE_JOBS:       "delete:",
}

// filter validates and translates a filter of dead letters.
func (v *violations) filter(f *carillonv1.DeadLetterFilter, nowMS int64) *storagev1.Filter {
	if f == nil {
		return nil
	}
	v.optionalName("filter.tenant", f.Tenant)
	v.optionalName("filter.queue", f.Queue)
	v.optionalName("filter.job_id", f.JobId)
	v.text("filter.error_contains", f.ErrorContains, maxReasonBytes)
	v.deadReason("filter.reason", f.Reason)
	// Unset stays unset: the filter is part of the task's identity, and a repeated call must find its task.
	before := v.instant("filter.dead_before", f.DeadBefore, nowMS)
	tenant := f.Tenant
	if tenant == "" {
		tenant = defaultName
	}
	return &storagev1.Filter{
		Tenant: tenant, Queue: f.Queue, JobId: f.JobId, BeforeMs: before, ErrorContains: f.ErrorContains,
		Reason: storagev1.DeadReason(f.Reason),
	}
}

func (v *violations) deadReason(field string, reason carillonv1.DeadReason) {
	if _, ok := carillonv1.DeadReason_name[int32(reason)]; !ok {
		v.add(field, "is %d, which is not a valid reason", reason)
	}
}

// deadLettersByID requeues or purges the given dead letters. Ids that are not dead letters are ignored, and those already
// handled under this request id count as done. If nothing could be done, the error says why. A task may be returned together
// with an error, and then reports the work that was done anyway.
func (s *executionService) deadLettersByID(
	ctx context.Context, kind storagev1.TaskKind, order *storagev1.DeadLetterOrder, ids []string,
) (*carillonv1.Task, error) {
	var v violations
	shards := make(map[string]uint32, len(ids))
	for i, executionID := range ids {
		shards[executionID] = s.shards.shardOfExecution(v.execution(fmt.Sprintf("execution_ids[%d]", i), executionID))
	}
	if err := v.err(); err != nil {
		return nil, err
	}
	ids = slices.Sorted(maps.Keys(shards)) // each once
	// The command carries the payload once, but the state machine writes it for every id. Scale the item size so that a full
	// chunk writes at most fsm.MaxRequeuedBytes.
	written := len(order.Payload) / (fsm.MaxRequeuedBytes / maxChunkBytes)
	parts := chunks(len(ids), func(i int) (chunkKey, int, bool) {
		return chunkKey{shard: shards[ids[i]]}, len(ids[i]) + written, true
	})
	task := &carillonv1.Task{Id: order.RequestId, SeenCount: uint64(len(ids)), Finished: true}
	var failed error
	var refusals []*fsm.Refusal
	open := false // set if an error leaves the outcome unknown
	s.shards.proposeChunks(ctx, parts, func(c *chunk) *storagev1.Command {
		cmd := newCommand(ctx)
		part := make([]string, len(c.items))
		for k, i := range c.items {
			part[k] = ids[i]
		}
		if kind == storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD {
			cmd.RequeueDead = &storagev1.RequeueDead{ExecutionIds: part, RequestId: order.RequestId, Order: order}
		} else {
			cmd.PurgeDead = &storagev1.PurgeDead{ExecutionIds: part, RequestId: order.RequestId, Order: order}
		}
		return cmd
	}, func(_ int, item fsm.Item, err error) {
		switch {
		case err != nil:
			failed, open = cmp.Or(failed, err), open || !shard.NothingDone(err)
		case item.Refusal == nil:
			task.DoneCount++
		case item.Refusal.Code != fsm.NotFound:
			refusals = append(refusals, item.Refusal)
		}
	})
	var refused error
	if len(refusals) > 0 {
		refused = &shard.Refused{Refusal: refusals[0]}
		warnNotRequeued(ctx, uint64(len(refusals)), "for the first, "+refusals[0].Message)
	}
	if task.DoneCount > 0 || open {
		failed = shard.PartlyDone(failed)
	} else {
		failed = cmp.Or(failed, refused)
	}
	task.Finished = failed == nil
	return task, failed
}

// awaitTask runs a bulk operation and waits up to taskWait for it. An unfinished operation continues in the background.
func awaitTask(ctx context.Context, run func(context.Context) (backend.TaskProgress, error)) (backend.TaskProgress, error) {
	return awaitTaskFor(ctx, taskWait, run)
}

// awaitTaskFor is awaitTask with another waiting time.
func awaitTaskFor(ctx context.Context, wait time.Duration, run func(context.Context) (backend.TaskProgress, error)) (backend.TaskProgress, error) {
	waitCtx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	progress, err := run(waitCtx)
	if err != nil && ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded) {
		// The wait expired, not the caller's deadline. A successful response would claim that the task has started in every
		// shard, which is not known.
		err = &shard.Unavailable{Reason: "timed out waiting for the shards", Ambiguous: true}
	}
	return progress, err
}

func taskOf(p backend.TaskProgress) *carillonv1.Task {
	return &carillonv1.Task{Id: p.ID, DoneCount: p.Done, SeenCount: p.Seen, Finished: p.Finished}
}
