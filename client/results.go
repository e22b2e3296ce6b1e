package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client/internal/values"
	"github.com/carillon-scheduler/carillon/internal/api/paging"
	"github.com/carillon-scheduler/carillon/internal/base/truncate"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// ErrNotFinished is returned by [Client.WaitJob] and [Client.WaitExecution] if the
// execution has not ended within the request's Wait.
var ErrNotFinished = errors.New("not finished")

// ErrResultTruncated is returned by [ResultOf] if the work succeeded, but its result
// exceeded [MaxResult] or the request size limit of a proxy in front of the server.
var ErrResultTruncated = errors.New("the result was truncated")

// ErrResultUnavailable is returned by [ResultOf] if the work succeeded, but the worker
// could not encode its result.
var ErrResultUnavailable = errors.New("the result is unavailable")

// ResultOf returns an execution's result, in whichever payload format it was requested.
// Call it before decoding a result: it fails with [ErrPermissionDenied] if the caller may
// not read it, with [ErrResultTruncated] if a part is missing, and with
// [ErrResultUnavailable] if the worker could not encode it.
func ResultOf(e *carillonv1.Execution) ([]byte, error) {
	if e.GetRedacted() {
		return nil, fmt.Errorf("%w: the result of execution %s needs permission to read payloads (a token with --read-payloads)",
			ErrPermissionDenied, e.GetId())
	}
	result := e.GetResult()
	if text := e.GetResultText() + e.GetResultJson(); text != "" {
		result = []byte(text)
	}
	if truncate.IsMarked(result) {
		return nil, fmt.Errorf("execution %s: %w, because it exceeded %d bytes or a proxy's limit", e.GetId(), ErrResultTruncated, MaxResult)
	}
	if reason, ok := truncate.WhyUnavailable(result); ok {
		return nil, fmt.Errorf("execution %s: %w: %s", e.GetId(), ErrResultUnavailable, reason)
	}
	return result, nil
}

// truncateResult shortens an oversized result. It keeps nothing of binary data, whose
// pieces might decode as something else.
func truncateResult(result []byte, contentType string) []byte {
	total := int64(len(result))
	if !isText(result, contentType) {
		result = nil
	}
	return truncate.Middle(result, result, total)
}

func isText(result []byte, contentType string) bool {
	return !values.IsProtobuf(contentType) && utf8.Valid(result)
}

const (
	// resultPollWait is how long one long poll for a result waits. It is below the idle
	// timeout of common proxies. maxPollWait is the most that a server allows.
	resultPollWait = 30 * time.Second
	maxPollWait    = time.Minute
	// firstPollWait lets a quick job finish within one call. It is short because until
	// that call returns, there is no execution to return with an error.
	firstPollWait = 250 * time.Millisecond
)

// WaitJob waits until a one-shot job has ended and returns its execution, with the
// result or error. A nil error does not mean that the job succeeded; check the state:
//
//	e, err := c.WaitJob(ctx, &carillonv1.WaitJobRequest{Id: receipt.ID, Incarnation: receipt.Incarnation})
//	if err == nil && e.GetState() == carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
//		use(client.ResultOf(e))
//	}
//
// It waits through retries, pauses, rescheduling and failovers. A deleted job ends as
// cancelled. If a newer job with the same debounce key replaces the job, the execution is
// that one's. It returns [ErrFailedPrecondition] for a recurring job, and [ErrNotFound] if
// the id belongs to another job than req.Incarnation names.
//
// The wait lasts until ctx ends, or for req.Wait if that is set; any length is allowed.
// In the latter case the error is [ErrNotFinished]. The client's timeout does not limit
// the wait. If ctx has no deadline, it limits how long the cluster may be unavailable.
// With any error, the execution is the last one seen, or nil.
func (c *Client) WaitJob(ctx context.Context, req *carillonv1.WaitJobRequest) (*carillonv1.Execution, error) {
	next := &carillonv1.WaitJobRequest{FollowReplacements: new(true)}
	proto.Merge(next, req)
	return c.awaitResult(ctx, req.GetWait(), func(ctx context.Context, p policy, wait *durationpb.Duration) (*carillonv1.Execution, error) {
		next.Wait = wait
		res, err := unary(ctx, c, p, c.activity.WaitJob, next)
		e := res.GetExecution()
		if e != nil { // the next poll is for this job, which may be a replacement, even if its id is reused meanwhile
			next.Id, next.Incarnation = e.GetJobId(), e.GetIncarnation()
		}
		return e, err
	})
}

// WaitExecution waits until an execution has ended, as [Client.WaitJob] does for a job.
// Use it for a triggered execution or one occurrence of a recurring job. It returns
// [ErrNotFound] if a one-shot job is rescheduled. The message has its execution's new id.
func (c *Client) WaitExecution(ctx context.Context, req *carillonv1.GetExecutionRequest) (*carillonv1.Execution, error) {
	next := &carillonv1.GetExecutionRequest{}
	proto.Merge(next, req)
	return c.awaitResult(ctx, req.GetWait(), func(ctx context.Context, p policy, wait *durationpb.Duration) (*carillonv1.Execution, error) {
		next.Wait = wait
		res, err := unary(ctx, c, p, c.executions.GetExecution, next)
		return res.GetExecution(), err
	})
}

// resultPoll makes one call that waits for up to wait. It returns nil if there is no
// execution yet.
type resultPoll func(ctx context.Context, p policy, wait *durationpb.Duration) (*carillonv1.Execution, error)

// awaitResult polls until the execution has ended, ctx has, or limit has passed.
//
// Each failed long poll is followed by a call that does not wait. Only those calls are
// retried, so that the client's timeout measures an outage and not the time spent waiting.
func (c *Client) awaitResult(ctx context.Context, limit *durationpb.Duration, poll resultPoll) (*carillonv1.Execution, error) {
	defer trackResultWait(ctx)()
	began := time.Now()
	left := func() time.Duration {
		if limit == nil {
			return math.MaxInt64
		}
		return max(limit.AsDuration(), 0) - time.Since(began)
	}
	last, err := c.firstPoll(ctx, left(), poll)
	for failures := 0; err == nil && !hasEnded(last); {
		wait := min(left(), resultPollWait)
		if wait <= 0 {
			return last, ErrNotFinished
		}
		sent := time.Now()
		e, pollErr := pollOnce(ctx, wait, poll)
		var failed *Error
		var hint time.Duration
		switch {
		case pollErr == nil && (hasEnded(e) || time.Since(sent) >= wait/2):
			last, failures = e, 0
			continue
		case pollErr == nil: // a node that is stopping ends the wait early
			last = e
		case errors.As(pollErr, &failed) && failed.retryable(true):
			hint = failed.RetryAfter
		default:
			return last, pollErr
		}
		if failures++; !sleep(ctx, min(left(), backoff(failures, hint))) {
			return last, newError(ctx.Err())
		}
		if e, err = poll(ctx, standard, durationpb.New(0)); err == nil {
			last = e
		}
	}
	return last, err
}

// firstPoll returns the execution within the client's timeout, after waiting briefly for its end.
func (c *Client) firstPoll(ctx context.Context, limit time.Duration, poll resultPoll) (*carillonv1.Execution, error) {
	ctx, cancel := c.bounded(ctx)
	defer cancel()
	if deadline, ok := ctx.Deadline(); limit > 0 && (!ok || time.Until(deadline) > 4*firstPollWait) {
		e, err := pollOnce(ctx, min(limit, firstPollWait), poll)
		if failed := new(Error); ctx.Err() != nil || !errors.As(err, &failed) || !failed.retryable(true) {
			return e, err
		}
	}
	return poll(ctx, standard, durationpb.New(0))
}

// pollOnce makes a long poll without retries.
func pollOnce(ctx context.Context, wait time.Duration, poll resultPoll) (*carillonv1.Execution, error) {
	p := longPoll(wait)
	// The deadline keeps the client's timeout from applying. The try's own comes first.
	ctx, cancel := context.WithTimeout(ctx, 2*p.try)
	defer cancel()
	p.retrying = func(*Error, string, time.Duration) { cancel() }
	return poll(ctx, p, durationpb.New(wait))
}

// longPoll is the policy of a read that waits at the server.
func longPoll(wait time.Duration) policy {
	return policy{try: min(wait, maxPollWait) + tryTimeout}
}

// hasEnded reports whether e is in a final state. e may be nil.
func hasEnded(e *carillonv1.Execution) bool {
	return e.GetState() >= carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED
}

// ListFailures iterates over a tenant's recent failed, timed-out and lost attempts,
// newest first, paging like [Client.ListJobs]. Use [Client.ListFailuresPage] to learn
// how far back the server's records reach.
func (c *Client) ListFailures(ctx context.Context, req *carillonv1.ListFailuresRequest) iter.Seq2[*carillonv1.Failure, error] {
	return paging.Items(paging.Pages(ctx, c.ListFailuresPage, req), (*carillonv1.ListFailuresResponse).GetFailures)
}

// ListFailuresPage returns one page of [Client.ListFailures]. A page can be empty
// without being the last.
func (c *Client) ListFailuresPage(ctx context.Context, req *carillonv1.ListFailuresRequest) (*carillonv1.ListFailuresResponse, error) {
	return unary(ctx, c, standard, c.activity.ListFailures, req)
}
