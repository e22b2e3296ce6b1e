package client

import (
	"context"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// RetryExecution makes an execution that is backing off or snoozed ready now. One that
// is already ready or running is returned unchanged, and a pause still keeps it from
// starting. It returns [ErrFailedPrecondition] if the execution has not run yet or has
// ended; for a dead letter, use [Client.RequeueDeadLetters].
//
// If req has no idempotency key, one is generated and stored in req, so calling again
// with the same req returns the first result and never skips a second backoff.
func (c *Client) RetryExecution(
	ctx context.Context, req *carillonv1.RetryExecutionRequest,
) (*carillonv1.Execution, error) {
	req.IdempotencyKey = keyOr(req.GetIdempotencyKey())
	res, err := unary(ctx, c, standard, c.backlog.RetryExecution, req)
	return res.GetExecution(), err
}

// RetryExecutions makes the matching executions that are backing off or snoozed ready
// now. With DryRun, it only counts them. It waits for the task like [Client.RequeueDeadLetters].
//
//	task, err := c.RetryExecutions(ctx, &carillonv1.RetryExecutionsRequest{
//		Where: &carillonv1.ExecutionFilter{Task: "send_mail", Failing: true},
//	})
func (c *Client) RetryExecutions(
	ctx context.Context, req *carillonv1.RetryExecutionsRequest, opts ...TaskOption,
) (*carillonv1.Task, error) {
	req.RequestId = keyOr(req.GetRequestId())
	return c.finish(ctx, reportingProgress(opts, func(ctx context.Context) (*carillonv1.Task, error) {
		res, err := unary(ctx, c, task, c.backlog.RetryExecutions, req)
		return res.GetTask(), err
	}))
}

// CancelExecutions cancels the unfinished executions that match a filter, and asks the
// workers of running ones to stop. Executions that are created after the task has
// started are not affected. With DryRun, it only counts them.
//
//	task, err := c.CancelExecutions(ctx, &carillonv1.CancelExecutionsRequest{
//		Filter: &carillonv1.JobFilter{Queue: "mail", Label: []string{"campaign=spring"}},
//		Reason: "campaign withdrawn",
//	})
//
// It waits for the task like [Client.RequeueDeadLetters].
func (c *Client) CancelExecutions(
	ctx context.Context, req *carillonv1.CancelExecutionsRequest, opts ...TaskOption,
) (*carillonv1.Task, error) {
	req.RequestId = keyOr(req.GetRequestId())
	return c.finish(ctx, reportingProgress(opts, func(ctx context.Context) (*carillonv1.Task, error) {
		res, err := unary(ctx, c, task, c.backlog.CancelExecutions, req)
		return res.GetTask(), err
	}))
}

// DeleteJobs deletes the jobs that match a filter and cancels their unfinished
// executions. Jobs that are created after the task has started are not affected. With
// DryRun, it only counts them. It waits for the task like [Client.RequeueDeadLetters].
func (c *Client) DeleteJobs(
	ctx context.Context, req *carillonv1.DeleteJobsRequest, opts ...TaskOption,
) (*carillonv1.Task, error) {
	req.RequestId = keyOr(req.GetRequestId())
	return c.finish(ctx, reportingProgress(opts, func(ctx context.Context) (*carillonv1.Task, error) {
		res, err := unary(ctx, c, task, c.backlog.DeleteJobs, req)
		return res.GetTask(), err
	}))
}

// GroupDeadLetters counts a tenant's dead letters by cause. To requeue or purge exactly
// those of one group, pass its id and the response's DeadBefore:
//
//	task, err := c.RequeueDeadLetters(ctx, &carillonv1.RequeueDeadLettersRequest{
//		Group: &carillonv1.DeadLetterGroupFilter{
//			Id: res.Groups[0].Id, Filter: &carillonv1.DeadLetterFilter{DeadBefore: res.DeadBefore},
//		},
//	})
//
// With Where, it also counts the executions that are still being retried, and groups by
// task, error type and location. Every call that takes an ExecutionFilter accepts a group's id.
func (c *Client) GroupDeadLetters(
	ctx context.Context, req *carillonv1.GroupDeadLettersRequest,
) (*carillonv1.GroupDeadLettersResponse, error) {
	kind := standard
	if req.GetCountAll() {
		kind = task
	}
	return unary(ctx, c, kind, c.backlog.GroupDeadLetters, req)
}

// TaskOption configures a call that waits for a task, such as [Client.DeleteJobs].
type TaskOption func(*taskOptions)

type taskOptions struct {
	progress func(*carillonv1.Task)
}

// WithProgress calls fn with the task's progress every few seconds while it is
// unfinished. fn runs on the goroutine that made the call.
func WithProgress(fn func(*carillonv1.Task)) TaskOption {
	return func(o *taskOptions) { o.progress = fn }
}

type taskPoll = func(context.Context) (*carillonv1.Task, error)

// reportingProgress wraps poll so that it reports an unfinished task as opts ask.
func reportingProgress(opts []TaskOption, poll taskPoll) taskPoll {
	var o taskOptions
	for _, opt := range opts {
		opt(&o)
	}
	return func(ctx context.Context) (*carillonv1.Task, error) {
		got, err := poll(ctx)
		if err == nil && !got.GetFinished() && o.progress != nil {
			o.progress(got)
		}
		return got, err
	}
}
