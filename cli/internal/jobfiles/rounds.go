package jobfiles

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The work for one job is a few calls that depend on each other. It is written as sequential code and runs as a coroutine. A round
// sends the next call of every coroutine in one batch, so the number of requests does not depend on the number of jobs in a block.

// BlockSize is the number of jobs that are worked on together. It is the most calls that fit into a request.
const BlockSize = 1000

var errUnconfirmed = errors.New("may or may not have been changed, because the apply stopped during its request")

// caller makes the calls for one job.
type caller struct {
	block *block
	// suspend hands a call to the next round, which sets result.
	suspend func(*carillonv1.BatchCall) bool
	result  client.CallResult
	// resume runs the work until its next call, and returns false once it has ended.
	resume func() (*carillonv1.BatchCall, bool)
}

// block is the state that the coroutines of some jobs share. They run one at a time.
type block struct {
	api *client.Client
	// waiting has the caller of each of the calls for the next round.
	waiting []*caller
	calls   []*carillonv1.BatchCall
	// failure is the error of a request, after which no more are sent.
	failure error
	// clock reads the server's clock, at most once in a round.
	clock func() (*carillonv1.Clock, error)
}

// inRounds calls work for each item, and advances bar. After the first error it finishes the current block, and returns that error.
// If a request fails, one call gets its error, and the other unfinished ones get that error together with errUnconfirmed.
func inRounds[T any](ctx context.Context, api *client.Client, items []T, bar output.Progress, work func(*caller, T) error) (first error) {
	for part := range slices.Chunk(items, BlockSize) {
		b := &block{api: api}
		for _, item := range part {
			c := &caller{block: b}
			c.resume, _ = iter.Pull(func(suspend func(*carillonv1.BatchCall) bool) { // the rounds run it to its end
				c.suspend = suspend
				err := work(c, item)
				first = cmp.Or(first, err)
				bar.Advance(1)
			})
			b.advance(c)
		}
		for len(b.calls) > 0 {
			b.round(ctx)
		}
		if first = cmp.Or(first, ctx.Err()); first != nil {
			bar.Clear() // Only a completed bar clears itself.
			return first
		}
	}
	return nil
}

// advance runs a coroutine until it ends or makes its next call.
func (b *block) advance(c *caller) {
	if call, ok := c.resume(); ok {
		b.waiting, b.calls = append(b.waiting, c), append(b.calls, call)
	}
}

// round sends the waiting calls, and continues their coroutines.
func (b *block) round(ctx context.Context) {
	waiting, calls := b.waiting, b.calls
	b.waiting, b.calls = nil, nil
	b.clock = sync.OnceValues(func() (*carillonv1.Clock, error) {
		return b.api.GetClock(ctx, &carillonv1.GetClockRequest{})
	})
	results := make([]client.CallResult, 0, len(calls))
	if b.failure == nil {
		for result, err := range b.api.BatchCalls(ctx, calls) {
			if err != nil {
				b.failure, result.Err = err, err
			}
			results = append(results, result)
		}
	}
	for i, c := range waiting {
		if i < len(results) {
			c.result = results[i]
		} else {
			c.result = client.CallResult{Err: fmt.Errorf("%w: %w", errUnconfirmed, b.failure)}
		}
		b.advance(c)
	}
}

func (c *caller) do(call *carillonv1.BatchCall) (*carillonv1.BatchCallResult, error) {
	c.suspend(call)
	return c.result.Response, c.result.Err
}

func (c *caller) createJob(req *carillonv1.CreateJobRequest) error {
	_, err := c.do(&carillonv1.BatchCall{Request: &carillonv1.BatchCall_CreateJob{CreateJob: req}})
	return err
}

func (c *caller) getJob(req *carillonv1.GetJobRequest) (*carillonv1.Job, error) {
	res, err := c.do(&carillonv1.BatchCall{Request: &carillonv1.BatchCall_GetJob{GetJob: req}})
	return res.GetGetJob().GetJob(), err
}

func (c *caller) putJob(req *carillonv1.PutJobRequest) (*carillonv1.PutJobResponse, error) {
	res, err := c.do(&carillonv1.BatchCall{Request: &carillonv1.BatchCall_PutJob{PutJob: req}})
	return res.GetPutJob(), err
}

func (c *caller) pauseJob(req *carillonv1.PauseJobRequest) (*carillonv1.Job, error) {
	res, err := c.do(&carillonv1.BatchCall{Request: &carillonv1.BatchCall_PauseJob{PauseJob: req}})
	return res.GetPauseJob().GetJob(), err
}

func (c *caller) resumeJob(req *carillonv1.ResumeJobRequest) (*carillonv1.Job, error) {
	res, err := c.do(&carillonv1.BatchCall{Request: &carillonv1.BatchCall_ResumeJob{ResumeJob: req}})
	return res.GetResumeJob().GetJob(), err
}

func (c *caller) deleteJob(req *carillonv1.DeleteJobRequest) error {
	_, err := c.do(&carillonv1.BatchCall{Request: &carillonv1.BatchCall_DeleteJob{DeleteJob: req}})
	return err
}

func (c *caller) previewSchedule(req *carillonv1.PreviewScheduleRequest) (*carillonv1.PreviewScheduleResponse, error) {
	res, err := c.do(&carillonv1.BatchCall{Request: &carillonv1.BatchCall_PreviewSchedule{PreviewSchedule: req}})
	return res.GetPreviewSchedule(), err
}
