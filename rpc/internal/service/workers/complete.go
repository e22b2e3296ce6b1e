package workers

import (
	"context"
	"fmt"
	"math"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/base/truncate"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// completion tracks one item of a Complete request from validation to its result.
type completion struct {
	cmd   *storagev1.Completion
	id    keys.Identity
	shard uint32
	// tooLarge is the error for an oversized result. The attempt is still recorded, as failed, so that the execution does
	// not stay leased until the lease expires.
	tooLarge error

	state storagev1.ExecutionState
	err   error
}

func (s *Service) Complete(ctx context.Context, req *carillonv1.CompleteRequest) (*carillonv1.CompleteResponse, error) {
	var v validate.Violations
	v.Batch(len(req.Items))
	v.OptionalName("worker", req.Worker)
	if err := v.Err(); err != nil {
		return nil, err
	}
	all := s.readCompletions(ctx, req.Worker, req.Items)
	s.proposeCompletions(ctx, all)
	return &carillonv1.CompleteResponse{Results: resultsOf(all)}, nil
}

func (s *Service) readCompletions(ctx context.Context, worker string, items []*carillonv1.CompleteItem) []completion {
	caller, now := guard.CallerOf(ctx), s.Clock.NowMS()
	s.Roster.Seen(worker, now)
	all, logs := make([]completion, len(items)), s.newLogReader()
	for i, item := range items {
		all[i].read(s, caller, "execution_id", item.GetExecutionId(), item, worker, now)
		all[i].readLogs(ctx, &logs, item.GetLogs())
	}
	return all
}

func resultsOf(all []completion) []*carillonv1.CompleteResult {
	results := make([]*carillonv1.CompleteResult, len(all))
	for i := range all {
		result := &carillonv1.CompleteResult{ExecutionId: all[i].cmd.ExecutionId}
		if err := all[i].err; err != nil {
			result.Result = &carillonv1.CompleteResult_Error{Error: apierror.Item(err)}
		} else {
			result.Result = &carillonv1.CompleteResult_State{State: carillonv1.ExecutionState(all[i].state)}
		}
		results[i] = result
	}
	return results
}

func (s *Service) CompleteExecution(
	ctx context.Context, req *carillonv1.CompleteExecutionRequest,
) (*carillonv1.CompleteExecutionResponse, error) {
	var v validate.Violations
	if v.OptionalName("worker", req.Worker); len(v.List) > 0 {
		return nil, v.Err()
	}
	s.Roster.Seen(req.Worker, s.Clock.NowMS())
	all, logs := make([]completion, 1), s.newLogReader()
	all[0].read(s, guard.CallerOf(ctx), "id", req.Id, req, req.Worker, s.Clock.NowMS())
	all[0].readLogs(ctx, &logs, req.Logs)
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
func (c *completion) read(s *Service, caller *guard.Caller, idField, executionID string, r report, worker string, nowMS int64) {
	var v validate.Violations
	h := s.holder(caller, &v, idField, executionID, r.GetLeaseToken())
	c.id, c.shard = h.id, h.shard
	c.cmd = &storagev1.Completion{ExecutionId: executionID, Fencing: h.fencing, Worker: worker}
	switch {
	case r.GetSucceeded() != nil:
		succeeded := r.GetSucceeded()
		c.succeeded(v.Data("succeeded.result", succeeded.Result, succeeded.ResultText, succeeded.ResultJson))
		c.cmd.LostChildren = succeeded.LostChildren
		if n := len(succeeded.LostChildren); n > limits.MaxAwaitedNames {
			v.Add("succeeded.lost_children", "has %d positions, which is more than a journal has entries", n)
		}
	case r.GetFailed() != nil:
		failed := r.GetFailed()
		c.cmd.Outcome, c.cmd.Error = storagev1.Outcome_OUTCOME_FAILED, apierror.CutText(failed.Error, limits.MaxErrorBytes)
		c.cmd.ErrorType = apierror.CutText(failed.ErrorType, limits.MaxErrorTypeBytes)
		c.cmd.ErrorLocation = cutLocation(failed.ErrorLocation)
		if failed.NonRetryable {
			c.cmd.Outcome = storagev1.Outcome_OUTCOME_FAILED_FINAL
		}
		if after := v.Duration("failed.retry_after", failed.RetryAfter, 0, 0, limits.MaxRetryDelay); failed.RetryAfter != nil {
			c.cmd.RetryAfterMs, c.cmd.HasRetryAfter = after, true
		}
		c.cmd.WaitForUpgradeMs = v.Duration("failed.wait_for_upgrade", failed.WaitForUpgrade, 0, 0, limits.MaxRetryDelay)
		c.cmd.Unstarted = failed.Unstarted
		if failed.FailedStep != "" {
			v.JournalName("failed.failed_step", failed.FailedStep)
			c.cmd.FailedStep = failed.FailedStep
		}
	case r.GetSnoozed() != nil:
		c.snoozed(&v, r.GetSnoozed(), nowMS)
	case r.GetReleased() != nil:
		c.cmd.Outcome, c.cmd.Unstarted = storagev1.Outcome_OUTCOME_RELEASED, r.GetReleased().Unstarted
	default:
		v.Add("outcome", "is required: one of succeeded, failed, snoozed, released")
	}
	c.err = v.Err()
}

// cutLocation keeps the end of an error's location, which has the file's name and the line.
func cutLocation(location string) string {
	repaired := apierror.CutText(location, math.MaxInt)
	return string(truncate.Last([]byte(repaired), limits.MaxErrorLocationBytes))
}

// readLogs adds log lines to a report that has been read, unless it is invalid.
func (c *completion) readLogs(ctx context.Context, logs *logReader, lines []*carillonv1.LogLine) {
	if c.err == nil {
		c.cmd.Logs = logs.read(ctx, holder{id: c.id, shard: c.shard}, lines)
	}
}

// succeeded records a successful outcome. An oversized result fails the attempt instead, and the worker gets an error.
func (c *completion) succeeded(result []byte) {
	if len(result) <= limits.MaxResultBytes {
		c.cmd.Outcome, c.cmd.Result = storagev1.Outcome_OUTCOME_SUCCEEDED, result
		return
	}
	text := fmt.Sprintf("result has %d bytes; at most %d are allowed", len(result), limits.MaxResultBytes)
	c.cmd.Outcome, c.cmd.Error = storagev1.Outcome_OUTCOME_FAILED, text
	c.tooLarge = apierror.InvalidField("succeeded.result", "has %d bytes; at most %d are allowed: the attempt is recorded as failed",
		len(result), limits.MaxResultBytes)
}

// snoozed records a snooze. A delay is not converted to a timestamp, so that a retry produces the same command.
func (c *completion) snoozed(v *validate.Violations, s *carillonv1.Snoozed, nowMS int64) {
	c.cmd.Outcome = storagev1.Outcome_OUTCOME_SNOOZED
	switch {
	case len(s.Awaits) > 0 && (s.Until != nil || s.Delay != nil):
		v.Add("snoozed.awaits", "must not be given together with until or delay")
	case len(s.Awaits) > 0:
		v.JournalNames("snoozed.awaits", s.Awaits, limits.MaxJournalItems)
		c.cmd.Awaits, c.cmd.AwaitsAll, c.cmd.ReceivedOrder = s.Awaits, s.AwaitsAll, s.ReceivedOrder
	case s.AwaitsAll:
		v.Add("snoozed.awaits_all", "needs awaits")
	case s.Until != nil && s.Delay != nil:
		v.Add("snoozed.delay", "must not be given together with until")
	case s.Until != nil:
		c.cmd.UntilMs = v.Instant("snoozed.until", s.Until, nowMS)
	case s.Delay != nil:
		c.cmd.RetryAfterMs, c.cmd.HasRetryAfter = v.Duration("snoozed.delay", s.Delay, 0, 0, limits.Horizon), true
	default:
		v.Add("snoozed.until", "is required unless delay or awaits is set")
	}
}

// proposeCompletions proposes the valid completions. If a lease no longer exists, it looks up the execution's row and
// proposes again with that key as a hint, so that a retried completion gets its original result.
func (s *Service) proposeCompletions(ctx context.Context, all []completion) {
	pending := make([]*completion, 0, len(all))
	for i := range all {
		if all[i].err == nil {
			pending = append(pending, &all[i])
		}
	}
	for try := 0; len(pending) > 0; try++ {
		moved := s.proposeOnce(ctx, pending)
		if len(moved) == 0 || try == propose.MaxTries {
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
func (s *Service) proposeOnce(ctx context.Context, pending []*completion) (moved []*completion) {
	parts := propose.Chunks(len(pending), func(i int) (propose.ChunkKey, int, bool) {
		c := pending[i].cmd
		key, size := propose.ChunkKey{Shard: pending[i].shard, ByRows: len(c.Awaits) > 0}, chunkSize(c.SizeVT(), c.Logs)
		if key.ByRows {
			size += (1 + len(c.Awaits)) * propose.RowBytes
		}
		return key, size, true
	})
	s.Shards.ProposeChunks(ctx, parts, func(c *propose.Chunk) *storagev1.Command {
		cmd := call.NewCommand(ctx)
		items := make([]*storagev1.Completion, len(c.Items))
		for k, i := range c.Items {
			items[k] = pending[i].cmd
		}
		cmd.Completions = &storagev1.Completions{Items: items}
		return cmd
	}, func(i int, item result.Item, err error) {
		if err == nil && item.Refusal != nil {
			err = &shard.Refused{Refusal: item.Refusal}
		}
		pending[i].state, pending[i].err = item.State, err
	})
	for _, c := range pending {
		if c.err != nil && propose.RefusedWith(c.err, result.Moved) {
			moved = append(moved, c)
		}
	}
	return moved
}

// addHints looks up the executions and returns the completions that can be proposed again. An execution that is not found
// never existed or was removed by retention.
func (s *Service) addHints(ctx context.Context, moved []*completion) (again []*completion) {
	ids, hints := make([]keys.Identity, len(moved)), make([][]byte, len(moved))
	for i, c := range moved {
		ids[i] = c.id
	}
	failed, _ := reads.FindExecutions(ctx, s.Shards, ids, func(i int, e *storagev1.Execution, key []byte) {
		if e != nil {
			hints[i] = append([]byte{}, key...)
		}
	})
	for i, c := range moved {
		switch c.err = failed[i]; {
		case c.err != nil:
		case hints[i] == nil:
			c.err = apierror.NotFound("no execution %q", c.cmd.ExecutionId)
		default:
			c.cmd = c.cmd.CloneVT() // the log owns the first command and may still be using it
			c.cmd.Hint, again = hints[i], append(again, c)
		}
	}
	return again
}
