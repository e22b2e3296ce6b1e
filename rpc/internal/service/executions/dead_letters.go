package executions

import (
	"cmp"
	"context"
	"log/slog"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

func (s *Service) RequeueDeadLetters(
	ctx context.Context, req *carillonv1.RequeueDeadLettersRequest,
) (*carillonv1.RequeueDeadLettersResponse, error) {
	var v validate.Violations
	v.OptionalName("to_queue", req.ToQueue)
	v.Size("payload", len(req.Payload), s.MaxPayload)
	v.Printable("content_type", req.GetContentType(), limits.MaxContentTypeBytes)
	repeat, keep := parseStepNames(&v, "repeat_steps", req.RepeatSteps), parseStepNames(&v, "keep_steps", req.KeepSteps)
	if i := slices.IndexFunc(keep, func(name string) bool { return slices.Contains(repeat, name) }); i >= 0 {
		v.Add("keep_steps", "has %q, which is in repeat_steps too; name each step in only one of them", keep[i])
	}
	v.JournalNames("forget", req.Forget, limits.MaxForgotten)
	task, err := s.deadLetters(ctx, v, storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD, req, &storagev1.DeadLetterOrder{
		Queue: req.ToQueue, HasPayload: req.Payload != nil, Payload: req.Payload,
		HasContentType: req.ContentType != nil, ContentType: req.GetContentType(),
		UseCurrentDefinition: req.UseCurrentDefinition, RepeatSteps: repeat, Forget: slices.Compact(slices.Sorted(slices.Values(req.Forget))),
		KeepSteps: keep, Detach: req.Detach,
	})
	if err != nil {
		return nil, err
	}
	return &carillonv1.RequeueDeadLettersResponse{Task: task}, nil
}

func (s *Service) PurgeDeadLetters(
	ctx context.Context, req *carillonv1.PurgeDeadLettersRequest,
) (*carillonv1.PurgeDeadLettersResponse, error) {
	task, err := s.deadLetters(ctx, validate.Violations{}, storagev1.TaskKind_TASK_KIND_PURGE_DEAD, req, &storagev1.DeadLetterOrder{})
	if err != nil {
		return nil, err
	}
	return &carillonv1.PurgeDeadLettersResponse{Task: task}, nil
}

// deadLetters requeues or purges dead letters, immediately if they are given by id and as a durable task if by filter. order
// holds the changes for requeued executions, and v the violations already found in it. The requester and request id are
// added to order here.
func (s *Service) deadLetters(
	ctx context.Context, v validate.Violations, kind storagev1.TaskKind, req validate.DeadLetterSelection, order *storagev1.DeadLetterOrder,
) (*carillonv1.Task, error) {
	v.Key("request_id", req.GetRequestId())
	v.Text("requested_by", req.GetRequestedBy(), limits.MaxByBytes)
	ids, selected := req.GetExecutionIds(), v.Selection(req, s.Clock.NowMS())
	if req.GetWhere() != nil {
		v.WhereMayMatch(selected, "dead letters", func(state storagev1.ExecutionState) bool {
			return state == storagev1.ExecutionState_EXECUTION_STATE_DEAD && selected.Kind != storagev1.ExecutionKind_EXECUTION_KIND_STEP
		})
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	if len(order.KeepSteps) > 0 || order.Detach {
		if err := s.Level.RequireLevel(ctx, bound.SafeDefaultsLevel, "a requeue with keep_steps or detach"); err != nil {
			return nil, err
		}
	}
	id := req.GetRequestId()
	if id == "" {
		id = propose.NewID()
	}
	order.By, order.RequestId = req.GetRequestedBy(), id
	if selected == nil {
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
	taskID := propose.TaskPrefix[kind] + guard.CallerOf(ctx).Owned(id)
	var blocked reads.Blocked
	if kind == storagev1.TaskKind_TASK_KIND_PURGE_DEAD {
		blocked = s.blockedByFilter(ctx, selected)
	}
	filter := validate.TaskFilter(req, selected)
	if err := s.Level.RequireFilter(ctx, filter); err != nil {
		return nil, err
	}
	progress, err := propose.AwaitTask(ctx, func(ctx context.Context) (backend.TaskProgress, error) {
		return s.Tasks.RunTask(ctx, &storagev1.StartTask{Id: taskID, Kind: kind, Filter: filter, Order: order, Origin: call.Origin(ctx)})
	})
	task := propose.TaskOf(progress)
	task.Id, task.RefusedCount = id, progress.Refused
	if !guard.CallerOf(ctx).MayRead(selected.Tenant, access.All) {
		task.SeenCount = task.DoneCount + progress.Refused // it also counts the dead letters in other queues
	}
	// A repeated request leaves the dead letters that are newer than its task, so their jobs are still blocked.
	if blocked.Count > 0 && (!task.Finished || !slices.Equal(s.blockedByFilter(ctx, selected).JobIDs, blocked.JobIDs)) {
		warnOfReleased(ctx, blocked)
	}
	warnOfNotes(ctx, progress.Notes)
	if !shard.NothingDone(err) {
		s.logDeadLetterRequest(kind, order, task, slog.Group("filter", "tenant", selected.Tenant, "queue", selected.Queue, "job", selected.JobId,
			"before_ms", selected.BeforeMs, "by_error_text", selected.ErrorContains != "" || selected.Group != "",
			"reason", selected.DeadReason.String(), "sequence_key", selected.SequenceKey, "where", filter.Selection != nil))
	}
	if err != nil {
		return nil, err
	}
	return task, nil
}

func warnNotRequeued(ctx context.Context, count uint64, why string) {
	if count > 0 {
		call.WarnOfState(ctx, "not_requeued", "%d of the dead letters could not be requeued: %s", count, why)
	}
}

// logDeadLetterRequest logs how many dead letters a request handled, which its audit record does not say.
func (s *Service) logDeadLetterRequest(kind storagev1.TaskKind, order *storagev1.DeadLetterOrder, task *carillonv1.Task, which slog.Attr) {
	message := "dead letters requeued"
	if kind == storagev1.TaskKind_TASK_KIND_PURGE_DEAD {
		message = "dead letters purged"
	}
	s.Log.Info(message, slog.String("by", order.By), slog.String("request", order.RequestId), slog.Uint64("done", task.DoneCount),
		slog.Bool("finished", task.Finished), which)
}

// deadLettersByID requeues or purges the given dead letters. Ids that are not dead letters are ignored, and those already
// handled under this request id count as done. If nothing could be done, the error says why. A task may be returned together
// with an error, and then reports the work that was done anyway.
func (s *Service) deadLettersByID(
	ctx context.Context, kind storagev1.TaskKind, order *storagev1.DeadLetterOrder, ids []string,
) (*carillonv1.Task, error) {
	list, err := parseIDList(ids, s.Shards.Current())
	if err != nil {
		return nil, err
	}
	ids = list.texts
	isRequeue := kind == storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD
	isOrdered := func(i int) bool { return isRequeue && query.MayBeInSequence(list.ids[i]) }
	var blocked []reads.Blocked
	if !isRequeue {
		blocked = s.blockedByIDs(ctx, list.ids)
	}
	// The command carries the payload once, but the state machine writes it for every id. Scale the item size so that a full
	// chunk writes at most bound.MaxRequeuedBytes.
	written := len(order.Payload) / (bound.MaxRequeuedBytes / propose.MaxChunkBytes)
	written += len(order.Forget) * propose.RowBytes
	if redefines(order) {
		written += propose.MaxChunkBytes / maxRedefinedPerCommand
	}
	parts := propose.Chunks(len(ids), func(i int) (propose.ChunkKey, int, bool) {
		return propose.ChunkKey{Shard: list.shards[i], Ordered: isOrdered(i)}, len(ids[i]) + written, true
	})
	task := &carillonv1.Task{Id: order.RequestId, SeenCount: uint64(len(ids)), Finished: true}
	var failed error
	var refusals []*result.Refusal
	var notes *storagev1.RequeueNotes
	open := false // set if an error leaves the outcome unknown
	var released reads.Blocked
	proposing, stop := context.WithCancel(ctx)
	defer stop()
	s.Shards.ProposeChunks(proposing, parts, func(c *propose.Chunk) *storagev1.Command {
		cmd := call.NewCommand(ctx)
		part := make([]string, len(c.Items))
		for k, i := range c.Items {
			part[k] = ids[i]
		}
		if isRequeue {
			cmd.RequeueDead = &storagev1.RequeueDead{ExecutionIds: part, RequestId: order.RequestId, Order: list.orderFor(c.Shard, order)}
		} else {
			cmd.PurgeDead = &storagev1.PurgeDead{ExecutionIds: part, RequestId: order.RequestId, Order: order}
		}
		return cmd
	}, func(i int, item result.Item, err error) {
		switch {
		case err != nil:
			failed, open = cmp.Or(failed, err), open || !shard.NothingDone(err)
			if isOrdered(i) {
				stop() // the later chunks would overtake this one
			}
		case item.Refusal == nil:
			task.DoneCount++
			notes = rows.AddNotes(notes, item.Notes.GetNotes()...)
			if !isRequeue && !item.Duplicate {
				released.Add(blocked[i])
			}
		case item.Refusal.Code != result.NotFound:
			refusals = append(refusals, item.Refusal)
		}
	})
	warnOfNotes(ctx, notes)
	warnOfReleased(ctx, released)
	task.RefusedCount = uint64(len(refusals))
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
