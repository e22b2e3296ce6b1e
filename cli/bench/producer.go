package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	batchCallers = 8
	batchItems   = 1000
	// retryLimit is how long a create is retried after rejections and lost responses.
	retryLimit = 60 * time.Second
	// retryPause is the delay between retries when the server gives no hint.
	retryPause = 20 * time.Millisecond
)

// creates describes a range of jobs to create and where to record the outcomes: in the ledger, if there is one, and in the
// fingerprint that the audit later compares with the server's listing.
type creates struct {
	plan *plan
	// first and end-1 are the first and last jobs to create. If end is 0, all jobs of the plan are created.
	first, end int
	ledger     *ledger // nil: these jobs are not due within the run
	print      *fingerprint
}

func (c *creates) accepted(i int, tenant, id string) {
	c.print.add(tenant, id)
	if c.ledger != nil {
		c.ledger.created(i, accepted)
	}
}

func (c *creates) settled(i int, s jobState) {
	if c.ledger != nil {
		c.ledger.created(i, s)
	}
}

// createBatches creates all jobs of the plan in concurrent batches. It retries temporary rejections and lost responses with the
// same idempotency keys until every job is acknowledged.
func createBatches(ctx context.Context, a *api, c *creates) error {
	var next atomic.Int64
	next.Store(int64(c.first))
	end := cmp.Or(c.end, c.plan.n)
	group, ctx := errgroup.WithContext(ctx)
	for range batchCallers {
		group.Go(func() error {
			b := newBatch(c, batchItems)
			for {
				first := int(next.Add(batchItems)) - batchItems
				if first >= end {
					return nil
				}
				if err := b.insist(ctx, a, first, min(first+batchItems, end)); err != nil {
					return err
				}
			}
		})
	}
	return group.Wait()
}

// batch is one producer's request. Its messages are reused from call to call.
type batch struct {
	creates *creates
	slots   []*carillonv1.CreateJobRequest
	request *carillonv1.BatchCreateJobsRequest
	// numbers lists the jobs in the request. After send, it lists those that were not accepted, and refusals gives the
	// reasons.
	numbers  []int
	refusals []refusal
}

// refusal is a temporary rejection of a job.
type refusal struct {
	code, message string
	// after is the server's retry hint, if it gave one.
	after  time.Duration
	hinted bool
}

// newBatch allocates a batch for up to size jobs.
func newBatch(c *creates, size int) *batch {
	b := &batch{creates: c, request: &carillonv1.BatchCreateJobsRequest{}}
	for range size {
		b.slots = append(b.slots, &carillonv1.CreateJobRequest{})
	}
	return b
}

// load puts jobs first..end-1 into the request.
func (b *batch) load(first, end int) {
	b.numbers = b.numbers[:0]
	for i := first; i < end; i++ {
		b.creates.plan.fill(b.slots[i-first], i)
		b.numbers = append(b.numbers, i)
	}
	b.request.Items = append(b.request.Items[:0], b.slots[:end-first]...)
}

// insist creates jobs first..end-1, retrying for at most retryLimit.
func (b *batch) insist(ctx context.Context, a *api, first, end int) error {
	b.load(first, end)
	for start := time.Now(); ; {
		if err := b.send(ctx, a); err != nil {
			return fmt.Errorf("create jobs %d to %d: %w", first, end-1, err)
		}
		if len(b.numbers) == 0 {
			return nil
		}
		last := b.refusals[len(b.refusals)-1]
		if time.Since(start) > retryLimit {
			return fmt.Errorf("create jobs %d to %d: not accepted within %v: %s: %s", first, end-1, retryLimit, last.code, last.message)
		}
		if err := wait(ctx, max(last.after, retryPause)); err != nil {
			return err
		}
	}
}

// send makes one call and records the accepted jobs. Jobs that can be retried stay in the batch, with their refusals. A returned
// error is permanent.
func (b *batch) send(ctx context.Context, a *api) error {
	b.refusals = b.refusals[:0]
	resp, err := a.jobs.BatchCreateJobs(ctx, b.request)
	if err != nil && worthRetrying(ctx, err) {
		hint, hinted := retryHint(err)
		for range b.numbers {
			b.refusals = append(b.refusals, refusal{connect.CodeOf(err).String(), err.Error(), hint, hinted})
		}
		return nil
	}
	if err != nil {
		return err
	}
	results := resp.GetResults()
	if len(results) != len(b.numbers) {
		return fmt.Errorf("%d results for %d items", len(results), len(b.numbers))
	}
	kept, items := 0, b.request.Items
	for k, r := range results {
		i := b.numbers[k]
		receipt, refused := r.GetReceipt(), r.GetError()
		switch {
		case receipt.GetId() != "":
			b.creates.accepted(i, receipt.GetTenant(), receipt.GetId())
			continue
		case refused == nil:
			return fmt.Errorf("job %d: neither a receipt nor an error", i)
		case !retryableCode(refused.GetCode()):
			return fmt.Errorf("job %d: %s: %s %s", i, refused.GetCode(), refused.GetField(), refused.GetMessage())
		}
		b.refusals = append(b.refusals, refusal{refused.GetCode(), refused.GetMessage(),
			refused.GetRetryAfter().AsDuration(), refused.GetRetryAfter() != nil})
		b.numbers[kept], items[kept] = i, items[k]
		kept++
	}
	b.numbers, b.request.Items = b.numbers[:kept], items[:kept]
	return nil
}

// createEach creates the plan's jobs individually from concurrent producers. It calls one with each job's number and request.
// The request is valid only until one returns.
func createEach(ctx context.Context, producers int, p *plan,
	one func(ctx context.Context, i int, req *carillonv1.CreateJobRequest) error) error {
	var next atomic.Int64
	group, ctx := errgroup.WithContext(ctx)
	for range producers {
		group.Go(func() error {
			req := &carillonv1.CreateJobRequest{}
			for {
				i := int(next.Add(1)) - 1
				if i >= p.n {
					return nil
				}
				p.fill(req, i)
				if err := one(ctx, i, req); err != nil {
					return fmt.Errorf("create job %d: %w", i, err)
				}
			}
		})
	}
	return group.Wait()
}

// createOne creates one job with its own call, retrying temporary failures, and returns its ID.
func createOne(ctx context.Context, a *api, c *creates, i int, req *carillonv1.CreateJobRequest) (id string, err error) {
	for start := time.Now(); ; {
		resp, err := a.jobs.CreateJob(ctx, req)
		if err == nil {
			c.accepted(i, resp.GetTenant(), resp.GetId())
			return resp.GetId(), nil
		}
		if !worthRetrying(ctx, err) || time.Since(start) > retryLimit {
			return "", err
		}
		hint, _ := retryHint(err)
		if err := wait(ctx, max(hint, retryPause)); err != nil {
			return "", err
		}
	}
}

// worthRetrying reports whether err is a temporary rejection or a transport failure.
func worthRetrying(ctx context.Context, err error) bool {
	if ctx.Err() != nil {
		return false
	}
	return !rpcerror.IsResponse(err) || retryableCode(connect.CodeOf(err).String())
}

func retryableCode(code string) bool {
	return code == "unavailable" || code == "resource_exhausted" || code == "deadline_exceeded"
}

// retryHint returns the retry delay in an error's details. named is false if there is none.
func retryHint(err error) (hint time.Duration, named bool) {
	var ce *connect.Error
	if !errors.As(err, &ce) {
		return 0, false
	}
	for _, detail := range rpcerror.Details(ce) {
		if h, ok := detail.(*carillonv1.RetryHint); ok {
			return h.GetRetryAfter().AsDuration(), true
		}
	}
	return 0, false
}

// wait pauses for d or until ctx ends.
func wait(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
