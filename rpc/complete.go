package rpc

import (
	"context"
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/query"
	"github.com/carillon-scheduler/carillon/internal/shard"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// completion tracks one item of a Complete request from validation to its result.
type completion struct {
	cmd   *storagev1.Completion
	id    fsm.Identity
	shard uint32
	// tooLarge is the error for an oversized result. The attempt is still recorded, as failed, so that the execution does
	// not stay leased until the lease expires.
	tooLarge error

	state storagev1.ExecutionState
	err   error
}

func (s *workerService) complete(ctx context.Context, req *carillonv1.CompleteRequest) (*carillonv1.CompleteResponse, error) {
	var v violations
	v.batch(len(req.Items))
	v.optionalName("worker", req.Worker)
	if err := v.err(); err != nil {
		return nil, err
	}
	caller, now := callerOf(ctx), s.clock.NowMS()
	s.roster.Seen(req.Worker, now)
	all := make([]completion, len(req.Items))
	for i, item := range req.Items {
		all[i].read(s, caller, "execution_id", item.GetExecutionId(), item, req.Worker, now)
	}
	s.proposeCompletions(ctx, all)
	res := &carillonv1.CompleteResponse{Results: make([]*carillonv1.CompleteResult, len(all))}
	for i := range all {
		result := &carillonv1.CompleteResult{ExecutionId: req.Items[i].GetExecutionId()}
		if err := all[i].err; err != nil {
			result.Result = &carillonv1.CompleteResult_Error{Error: itemError(err)}
		} else {
			result.Result = &carillonv1.CompleteResult_State{State: carillonv1.ExecutionState(all[i].state)}
		}
		res.Results[i] = result
	}
	return res, nil
}

func (s *workerService) completeExecution(
	ctx context.Context, req *carillonv1.CompleteExecutionRequest,
) (*carillonv1.CompleteExecutionResponse, error) {
	var v violations
	if v.optionalName("worker", req.Worker); len(v.list) > 0 {
		return nil, v.err()
	}
	s.roster.Seen(req.Worker, s.clock.NowMS())
	all := make([]completion, 1)
	all[0].read(s, callerOf(ctx), "id", req.Id, req, req.Worker, s.clock.NowMS())
	s.proposeCompletions(ctx, all)
	if err := all[0].err; err != nil {
		return nil, err
	}
	return &carillonv1.CompleteExecutionResponse{State: carillonv1.ExecutionState(all[0].state)}, nil
}

// report is implemented by CompleteItem and CompleteExecutionRequest. Exactly one outcome is set.
type report interface {
	GetLeaseToken() string
	GetSucceeded() *carillonv1.Succeeded
	GetFailed() *carillonv1.Failed
	GetSnoozed() *carillonv1.Snoozed
	GetReleased() *carillonv1.Released
}

// read validates and translates a report.
func (c *completion) read(s *workerService, caller *callerState, idField, executionID string, r report, worker string, nowMS int64) {
	var v violations
	h := s.holder(caller, &v, idField, executionID, r.GetLeaseToken())
	c.id, c.shard = h.id, h.shard
	c.cmd = &storagev1.Completion{ExecutionId: executionID, Fencing: h.fencing, Worker: worker}
	switch {
	case r.GetSucceeded() != nil:
		succeeded := r.GetSucceeded()
		c.succeeded(v.data("succeeded.result", succeeded.Result, succeeded.ResultText, succeeded.ResultJson))
	case r.GetFailed() != nil:
		failed := r.GetFailed()
		c.cmd.Outcome, c.cmd.Error = storagev1.Outcome_OUTCOME_FAILED, cutText(failed.Error, maxErrorBytes)
		if failed.NonRetryable {
			c.cmd.Outcome = storagev1.Outcome_OUTCOME_FAILED_FINAL
		}
		if after := v.duration("failed.retry_after", failed.RetryAfter, 0, 0, maxRetryDelay); failed.RetryAfter != nil {
			c.cmd.RetryAfterMs, c.cmd.HasRetryAfter = after, true
		}
	case r.GetSnoozed() != nil:
		c.snoozed(&v, r.GetSnoozed(), nowMS)
	case r.GetReleased() != nil:
		c.cmd.Outcome = storagev1.Outcome_OUTCOME_RELEASED
	default:
		v.add("outcome", "is required: one of succeeded, failed, snoozed, released")
	}
	c.err = v.err()
}

// succeeded records a successful outcome. An oversized result fails the attempt instead, and the worker gets an error.
func (c *completion) succeeded(result []byte) {
	if len(result) <= maxResultBytes {
		c.cmd.Outcome, c.cmd.Result = storagev1.Outcome_OUTCOME_SUCCEEDED, result
		return
	}
	text := fmt.Sprintf("result has %d bytes; at most %d are allowed", len(result), maxResultBytes)
	c.cmd.Outcome, c.cmd.Error = storagev1.Outcome_OUTCOME_FAILED, text
	c.tooLarge = invalidField("succeeded.result", "has %d bytes; at most %d are allowed: the attempt is recorded as failed",
		len(result), maxResultBytes)
}

// snoozed records a snooze. A delay is not converted to a timestamp, so that a retry produces the same command.
func (c *completion) snoozed(v *violations, s *carillonv1.Snoozed, nowMS int64) {
	c.cmd.Outcome = storagev1.Outcome_OUTCOME_SNOOZED
	switch {
	case s.Until != nil && s.Delay != nil:
		v.add("snoozed.delay", "must not be given together with until")
	case s.Until != nil:
		c.cmd.UntilMs = v.instant("snoozed.until", s.Until, nowMS)
	case s.Delay != nil:
		c.cmd.RetryAfterMs, c.cmd.HasRetryAfter = v.duration("snoozed.delay", s.Delay, 0, 0, horizon), true
	default:
		v.add("snoozed.until", "is required unless delay is set")
	}
}

// proposeCompletions proposes the valid completions. If a lease no longer exists, it looks up the execution's row and
// proposes again with that key as a hint, so that a retried completion gets its original result.
func (s *workerService) proposeCompletions(ctx context.Context, all []completion) {
	pending := make([]*completion, 0, len(all))
	for i := range all {
		if all[i].err == nil {
			pending = append(pending, &all[i])
		}
	}
	for try := 0; len(pending) > 0; try++ {
		moved := s.proposeOnce(ctx, pending)
		if try == maxTries {
			break
		}
		pending = s.addHints(ctx, moved)
	}
	for i := range all {
		if all[i].err == nil {
			all[i].err = all[i].tooLarge
		}
	}
}

// proposeOnce proposes each completion once and returns those that need a hint.
func (s *workerService) proposeOnce(ctx context.Context, pending []*completion) (moved []*completion) {
	parts := chunks(len(pending), func(i int) (chunkKey, int, bool) {
		return chunkKey{shard: pending[i].shard}, pending[i].cmd.SizeVT(), true
	})
	s.shards.proposeChunks(ctx, parts, func(c *chunk) *storagev1.Command {
		cmd := newCommand(ctx)
		items := make([]*storagev1.Completion, len(c.items))
		for k, i := range c.items {
			items[k] = pending[i].cmd
		}
		cmd.Completions = &storagev1.Completions{Items: items}
		return cmd
	}, func(i int, item fsm.Item, err error) {
		if err == nil && item.Refusal != nil {
			err = &shard.Refused{Refusal: item.Refusal}
		}
		pending[i].state, pending[i].err = item.State, err
	})
	for _, c := range pending {
		if refusedWith(c.err, fsm.Moved) {
			moved = append(moved, c)
		}
	}
	return moved
}

// addHints looks up the executions and returns the completions that can be proposed again. An execution that is not found
// never existed or was removed by retention.
func (s *workerService) addHints(ctx context.Context, moved []*completion) (again []*completion) {
	ids, hints := make([]fsm.Identity, len(moved)), make([][]byte, len(moved))
	for i, c := range moved {
		ids[i] = c.id
	}
	failed, _ := query.FindExecutions(ctx, s.shards, ids, func(i int, e *storagev1.Execution, key []byte) {
		if e != nil {
			hints[i] = append([]byte{}, key...)
		}
	})
	for i, c := range moved {
		switch c.err = failed[i]; {
		case c.err != nil:
		case hints[i] == nil:
			c.err = notFound("no execution %q", c.cmd.ExecutionId)
		default:
			c.cmd = c.cmd.CloneVT() // the log owns the first command and may still be using it
			c.cmd.Hint, again = hints[i], append(again, c)
		}
	}
	return again
}
