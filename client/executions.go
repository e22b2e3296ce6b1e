package client

import (
	"context"
	"iter"

	"github.com/carillon-scheduler/carillon/internal/api/paging"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// GetExecution returns an execution with its attempts and result. It returns
// [ErrNotFound] once the execution's retention period has passed. With req.Wait it
// makes one long poll; [Client.WaitExecution] repeats that for as long as it takes.
func (c *Client) GetExecution(
	ctx context.Context, req *carillonv1.GetExecutionRequest,
) (*carillonv1.Execution, error) {
	res, err := unaryWaiting(ctx, c, req.GetWait().AsDuration(), c.executions.GetExecution, req)
	return res.GetExecution(), err
}

// ListExecutions iterates over the executions that match req, paging like
// [Client.ListJobs]. To list dead letters, filter by the state DEAD.
func (c *Client) ListExecutions(
	ctx context.Context, req *carillonv1.ListExecutionsRequest,
) iter.Seq2[*carillonv1.Execution, error] {
	return paging.Items(pages(ctx, c, standard, c.executions.ListExecutions, req), (*carillonv1.ListExecutionsResponse).GetExecutions)
}

// CancelExecution cancels a pending execution, or asks the worker that is running it
// to stop. It is idempotent.
func (c *Client) CancelExecution(
	ctx context.Context, req *carillonv1.CancelExecutionRequest,
) (*carillonv1.Execution, error) {
	res, err := unary(ctx, c, standard, c.executions.CancelExecution, req)
	return res.GetExecution(), err
}

// RequeueDeadLetters puts dead letters back in their queues and waits until the server
// has finished that task. A workflow run resumes from its failed steps. Set
// UseCurrentDefinition after correcting the job, and RepeatSteps for steps whose results were wrong.
//
// A dead letter whose failure may have been compensated is refused, unless a run's steps are named in RepeatSteps or KeepSteps, or
// Detach is set for a child. Check the task's RefusedCount if the request selects several.
//
// If ctx or the default timeout expires first, the task continues on the server, and
// its last known status, if any, is returned with the error. The task's id is stored
// in req, so calling again with the same req resumes waiting.
func (c *Client) RequeueDeadLetters(
	ctx context.Context, req *carillonv1.RequeueDeadLettersRequest,
) (*carillonv1.Task, error) {
	req.RequestId = keyOr(req.GetRequestId())
	return c.finish(ctx, func(ctx context.Context) (*carillonv1.Task, error) {
		res, err := unary(ctx, c, task, c.executions.RequeueDeadLetters, req)
		return res.GetTask(), err
	})
}

// PurgeDeadLetters permanently deletes dead letters. It waits for the task like
// [Client.RequeueDeadLetters].
func (c *Client) PurgeDeadLetters(
	ctx context.Context, req *carillonv1.PurgeDeadLettersRequest,
) (*carillonv1.Task, error) {
	req.RequestId = keyOr(req.GetRequestId())
	return c.finish(ctx, func(ctx context.Context) (*carillonv1.Task, error) {
		res, err := unary(ctx, c, task, c.executions.PurgeDeadLetters, req)
		return res.GetTask(), err
	})
}

// finish polls a task until it is finished. On error it also returns the last status
// it saw, or nil.
func (c *Client) finish(
	ctx context.Context, poll func(context.Context) (*carillonv1.Task, error),
) (*carillonv1.Task, error) {
	ctx, cancel := c.bounded(ctx)
	defer cancel()
	var last *carillonv1.Task
	for polls := 1; ; polls++ {
		got, err := poll(ctx)
		if err != nil {
			return last, err
		}
		if last = got; got.GetFinished() {
			return got, nil
		}
		if !sleep(ctx, backoff(polls, 0)) {
			return last, newError(ctx.Err())
		}
	}
}
