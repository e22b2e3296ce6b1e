package client

import (
	"context"
	"errors"
	"time"

	"connectrpc.com/connect/v2"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/client/internal/jobtrace"
	"github.com/carillon-scheduler/carillon/internal/api/jobid"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Create creates a job and returns its receipt once the job is stored durably. A job
// without a schedule is due immediately.
//
// Create retries with the same idempotency key until it gets a response, ctx or the
// default timeout expires, or an overloaded server has used up the retry budget.
// Concurrent calls are batched into shared requests. The caller must not modify the
// job's slices, maps or pointers until Create returns.
//
// Common errors are [ErrInvalid], [ErrAlreadyExists], [ErrOverloaded] and
// [ErrUnavailable]; see [Error] for their details. If the job may have been created
// despite the error, that is an [*AmbiguousCreateError]. A handler that creates a job with
// the unique key of its own job gets [ErrFailedPrecondition], and should snooze instead.
func (c *Client) Create(ctx context.Context, job Job) (Receipt, error) {
	receipt, err := c.CreateJob(ctx, job.Spec(), WithIdempotencyKey(job.IdempotencyKey), WithCreateBefore(job.CreateBefore))
	if err != nil {
		return Receipt{}, err
	}
	return newReceipt(receipt), nil
}

// CreateOption configures a call of [Client.CreateJob].
type CreateOption func(*carillonv1.CreateJobRequest)

// WithIdempotencyKey makes a create safe to repeat, even from another process.
// Repeating it with the same key and the same job returns the original receipt. The
// same key with a different job fails with [ErrAlreadyExists].
func WithIdempotencyKey(key string) CreateOption {
	return func(r *carillonv1.CreateJobRequest) { r.IdempotencyKey = key }
}

// WithCreateBefore sets a deadline on the server's clock, which [Client.GetClock] reads.
// From then on, a retry still gets its receipt, but nothing is created: the call fails
// with [ErrCreateDeadline]. The zero time means no deadline.
//
// The receipt for an idempotency key is kept for at least 24 hours. A deadline within
// 24 hours of the first try therefore makes retries safe however late they are.
func WithCreateBefore(deadline time.Time) CreateOption {
	return func(r *carillonv1.CreateJobRequest) {
		if r.CreateBefore = nil; !deadline.IsZero() {
			r.CreateBefore = timestamppb.New(deadline)
		}
	}
}

// CreateJob is like [Client.Create] but uses the API's protobuf messages.
//
// If no idempotency key is given, CreateJob generates a random one. A job's id already
// prevents duplicates while the job exists; the key also keeps a late retry from
// recreating the job after another caller has deleted it.
func (c *Client) CreateJob(
	ctx context.Context, job *carillonv1.JobSpec, opts ...CreateOption,
) (*carillonv1.JobReceipt, error) {
	req := &carillonv1.CreateJobRequest{Job: jobtrace.With(ctx, job)}
	for _, opt := range opts {
		opt(req)
	}
	identify(req)
	receipt, err := c.create(ctx, req)
	if err != nil {
		return nil, withIdentity(err, req)
	}
	if err := refuseOwnKey(ctx, receipt); err != nil {
		return nil, err
	}
	return receipt, nil
}

// create sends a request that has its identity, if possible in a batch with those of other callers.
func (c *Client) create(ctx context.Context, req *carillonv1.CreateJobRequest) (*carillonv1.JobReceipt, error) {
	if !c.options.merge {
		return c.createOne(ctx, standard, req)
	}
	ctx, cancel := c.bounded(ctx)
	defer cancel()
	c.budget.called()
	var earlier ambiguity
	for tries := 1; ; tries++ {
		got := c.createMerged(ctx, req)
		if got.refused == nil {
			return got.receipt, earlier.correctCall(got.err)
		}
		failed := earlier.correct(got.refused)
		if errors.Is(failed, ErrEarlierItemFailed) {
			// That item was another caller's. Alone, this one gets a decision of its own.
			earlier.seen = !failed.CreatedNothing()
			receipt, err := c.createOne(ctx, merged, req)
			return receipt, earlier.correctCall(err)
		}
		earlier.record(failed)
		if !failed.retryable(true) {
			return nil, failed
		}
		if err := c.beforeRetry(ctx, backoff(tries, failed.RetryAfter), failed, failed.overload()); err != nil {
			return nil, err
		}
	}
}

func (c *Client) createOne(ctx context.Context, p policy, req *carillonv1.CreateJobRequest) (*carillonv1.JobReceipt, error) {
	res, err := unary(ctx, c, p, c.jobs.CreateJob, req)
	if err != nil {
		return nil, err
	}
	return receiptOf(res), nil
}

func receiptOf(res *carillonv1.CreateJobResponse) *carillonv1.JobReceipt {
	return &carillonv1.JobReceipt{
		Id: res.GetId(), Tenant: res.GetTenant(), Incarnation: res.GetIncarnation(), Version: res.GetVersion(),
		CreateTime: res.GetCreateTime(), NextTime: res.GetNextTime(), NextTimes: res.GetNextTimes(),
		FiresPerDay: res.GetFiresPerDay(), Outcome: res.GetOutcome(),
	}
}

// pendingCreate is one caller's create, queued in the merger or in flight.
type pendingCreate struct {
	ctx     context.Context
	request *carillonv1.CreateJobRequest
	size    int
	// settled is buffered, so that delivering the result never blocks on a caller that
	// has given up.
	settled chan created
}

// created is the result of a pendingCreate. Exactly one field is set: the receipt, the
// item's own error, which may be retryable, or a final error.
type created struct {
	receipt *carillonv1.JobReceipt
	refused *Error
	err     error
}

func (p *pendingCreate) Bytes() int { return p.size }

// createMerged sends req as part of a batch and waits for its result.
func (c *Client) createMerged(ctx context.Context, req *carillonv1.CreateJobRequest) created {
	p := &pendingCreate{ctx: ctx, request: req, size: req.SizeVT() + 8, settled: make(chan created, 1)}
	if err := c.creates.Add(p); err != nil {
		return created{err: err}
	}
	select {
	case got := <-p.settled:
		return got
	case <-ctx.Done():
		return created{err: newError(ctx.Err())}
	}
}

// sendCreates sends a batch, using the latest of its callers' deadlines. It leaves out
// creates whose callers have given up.
func (c *Client) sendCreates(batch []*pendingCreate) {
	waiting := batch[:0:0]
	var latest time.Time
	for _, p := range batch {
		if p.ctx.Err() != nil {
			p.settled <- created{err: newError(p.ctx.Err())}
			continue
		}
		// CreateJob gives every context a deadline.
		deadline, _ := p.ctx.Deadline()
		if deadline.After(latest) {
			latest = deadline
		}
		waiting = append(waiting, p)
	}
	if len(waiting) == 0 {
		return
	}
	ctx, cancel := context.WithDeadline(c.closed, latest)
	defer cancel()
	c.createBatch(ctx, waiting, ambiguity{})
}

// createBatch sends a batch and delivers the results. If the server rejects the whole
// request as invalid, createBatch retries each half, so that one caller's bad job does
// not fail the others. (A field that the server does not know, for example, fails the
// whole request.)
func (c *Client) createBatch(ctx context.Context, batch []*pendingCreate, earlier ambiguity) {
	ctx = trace.ContextWithSpanContext(ctx, batchSpan(batch))
	if len(batch) == 1 {
		receipt, err := c.createOne(ctx, merged, batch[0].request)
		c.creates.Expect(1)
		batch[0].settled <- created{receipt: receipt, err: earlier.correctCall(err)}
		return
	}
	items := make([]*carillonv1.CreateJobRequest, len(batch))
	for i, p := range batch {
		items[i] = p.request
	}
	results, err := createItems(ctx, c, earlier.watch(merged), "", items)
	var failed *Error
	switch {
	case err == nil:
		c.creates.Expect(len(batch)) // callers that create in a loop
		for i, result := range results {
			c.report(result.GetWarnings())
			receipt, refused := createResult(result)
			batch[i].settled <- created{receipt: receipt, refused: earlier.correct(refused)}
		}
	case errors.As(err, &failed) && failed.fromServer && failed.Code == connect.CodeInvalidArgument:
		half := len(batch) / 2
		c.createBatch(ctx, batch[:half], earlier)
		c.createBatch(ctx, batch[half:], earlier)
	default:
		for _, p := range batch {
			p.settled <- created{err: earlier.correctCall(err)}
		}
	}
}

// batchSpan returns the parent span of a batch's request. There is none if the callers
// belong to different traces, because the server records the request's trace in every
// job's events. Each job still has its own caller's trace in its headers.
func batchSpan(batch []*pendingCreate) trace.SpanContext {
	first := trace.SpanContextFromContext(batch[0].ctx)
	for _, p := range batch[1:] {
		if trace.SpanContextFromContext(p.ctx).TraceID() != first.TraceID() {
			return trace.SpanContext{}
		}
	}
	return first
}

func createResult(result *carillonv1.BatchCreateJobsResult) (*carillonv1.JobReceipt, *Error) {
	if failed := result.GetError(); failed != nil {
		return nil, newItemError(failed).ofCreate()
	}
	if result.GetReceipt() == nil {
		return nil, newItemError(&carillonv1.ItemError{Code: "internal", Message: "neither receipt nor error"})
	}
	return result.GetReceipt(), nil
}

// CreateResult is the result of one item of [Client.BatchCreateJobs]: a receipt or an
// error.
type CreateResult struct {
	Receipt Receipt
	// Err is an *Error, or nil.
	Err error
	// Existed reports that this item added no job, because an earlier request or item
	// had created it. That may have been a try of the same call whose response was
	// lost.
	Existed bool
}

// BatchCreateJobs creates up to 10,000 jobs, or 32 MiB, in one request and returns one
// result per item, in order. The error is non-nil only if the call as a whole failed.
// A request that a proxy refuses as too large is split.
//
// Unless req has a request id, items without an idempotency key are given a unique one
// in place, so that the same req can safely be sent again. Items that fail
// individually with [ErrOverloaded] or [ErrUnavailable] are not retried; that is up to
// the caller.
//
// Items with the same sequence key are created in order. After one of them fails, the
// later ones fail with [ErrEarlierItemFailed].
func (c *Client) BatchCreateJobs(ctx context.Context, req *carillonv1.BatchCreateJobsRequest) ([]CreateResult, error) {
	items := make([]*carillonv1.CreateJobRequest, len(req.GetItems()))
	for i, item := range req.GetItems() {
		// With a request id, the server identifies a keyless item by that id and its
		// index.
		if req.GetRequestId() == "" && item.GetIdempotencyKey() == "" {
			// The key is stored in the caller's request, and must identify the same job when
			// another client sends that. So the time-ordered id is part of the key.
			item.IdempotencyKey = jobid.NewKey()
		}
		items[i] = item
		if job := jobtrace.With(ctx, item.GetJob()); job != item.GetJob() {
			items[i] = proto.CloneOf(item)
			items[i].Job = job
		}
	}
	ctx, cancel := c.bounded(ctx)
	defer cancel()
	var earlier ambiguity
	received, err := createItems(ctx, c, earlier.watch(policy{try: 4 * tryTimeout}), req.GetRequestId(), items)
	if err != nil {
		return nil, earlier.correctCall(err)
	}
	results := make([]CreateResult, len(received))
	for i, result := range received {
		receipt, refused := createResult(result)
		if refused != nil {
			results[i].Err = earlier.correct(refused)
			continue
		}
		if results[i].Err = refuseOwnKey(ctx, receipt); results[i].Err != nil {
			continue
		}
		c.report(result.GetWarnings())
		results[i].Receipt, results[i].Existed = newReceipt(receipt), result.GetExisted()
	}
	return results, nil
}
