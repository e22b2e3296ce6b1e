package client

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/client/internal/transport"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The limits of one BatchCalls request. The response to a larger one would often end early.
const (
	maxBatchCalls     = 1000
	maxBatchCallBytes = 2 << 20
)

// CallResult is the result of one call of [Client.BatchCalls].
type CallResult struct {
	// Response has the call's response in the field that is named like its request. It is
	// nil if the call failed.
	Response *carillonv1.BatchCallResult
	// Err is an *Error, or nil.
	Err error
}

// BatchCalls makes any number of independent calls in few requests, and iterates over
// their results in the order of calls. They may take effect in any order. Temporary
// failures are retried, and a change without an idempotency key gets a random one in place.
//
// If a request fails, the iterator yields the error and stops. The calls without a result
// may then have been applied or not, as when the loop ends early. Timeouts apply as for
// [Client.ListJobs].
func (c *Client) BatchCalls(ctx context.Context, calls []*carillonv1.BatchCall) iter.Seq2[CallResult, error] {
	return func(yield func(CallResult, error) bool) {
		for _, call := range calls {
			addRetryKey(call)
		}
		maxCalls, maxBytes := maxBatchCalls, maxBatchCallBytes
		for left := calls; len(left) > 0; {
			part, size := leading(left, maxCalls, maxBytes)
			results, err := c.sendCalls(ctx, part)
			switch {
			case errors.Is(err, transport.ErrTooLarge) && len(part) > 1:
				maxBytes = size / 2
				continue
			case errors.Is(err, ErrInvalid) && len(part) > 1: // one call can make the request undecodable
				maxCalls = len(part) / 2
				continue
			case errors.Is(err, ErrInvalid):
				results = []CallResult{{Err: err}}
			case err != nil:
				yield(CallResult{}, mayBeApplied(err))
				return
			}
			for _, result := range results {
				if !yield(result, nil) {
					return
				}
			}
			// After a short response, most of a full request would be sent in vain.
			left, maxCalls = left[len(results):], min(4*len(results), maxBatchCalls)
		}
	}
}

// addRetryKey gives a change an idempotency key if it has none.
func addRetryKey(call *carillonv1.BatchCall) {
	switch r := call.GetRequest().(type) {
	case *carillonv1.BatchCall_CreateJob:
		identify(r.CreateJob)
	case *carillonv1.BatchCall_PutJob:
		r.PutJob.IdempotencyKey = keyOr(r.PutJob.IdempotencyKey)
	case *carillonv1.BatchCall_PauseJob:
		r.PauseJob.IdempotencyKey = keyOr(r.PauseJob.IdempotencyKey)
	case *carillonv1.BatchCall_ResumeJob:
		r.ResumeJob.IdempotencyKey = keyOr(r.ResumeJob.IdempotencyKey)
	case *carillonv1.BatchCall_DeleteJob:
		r.DeleteJob.IdempotencyKey = keyOr(r.DeleteJob.IdempotencyKey)
	}
}

// sendCalls returns the results of the first calls, and at least one.
func (c *Client) sendCalls(ctx context.Context, calls []*carillonv1.BatchCall) ([]CallResult, error) {
	res, err := unary(ctx, c, standard, c.batches.BatchCalls, &carillonv1.BatchCallsRequest{Calls: calls})
	if err != nil {
		return nil, err
	}
	if n := len(res.Results); n == 0 || n > len(calls) {
		return nil, fmt.Errorf("the server sent %d results for %d calls", n, len(calls))
	}
	results := make([]CallResult, len(res.Results))
	for i, result := range res.Results {
		if result.GetError() == nil {
			c.report(result.Warnings)
			results[i].Response = result
			continue
		}
		failed := newItemError(result.GetError())
		failed.ofItem, failed.CurrentVersion, failed.Violations = false, result.CurrentVersion, nil // as for a single call
		for _, v := range result.Violations {
			failed.Violations = append(failed.Violations, Violation{Field: v.Field, Description: v.Description})
		}
		results[i].Err = failed
	}
	return results, nil
}

// leading returns the first messages that fit into both limits, and their size. It returns
// the first message even if that is too large.
func leading[M proto.Message](messages []M, maxCount, maxBytes int) (part []M, size int) {
	for i, m := range messages {
		next := size + proto.Size(m)
		if i > 0 && (i == maxCount || next > maxBytes) {
			return messages[:i], size
		}
		size = next
	}
	return messages, size
}

// mayBeApplied records in err that a part of the work may have been done. It returns err.
func mayBeApplied(err error) error {
	if failed, ok := errors.AsType[*Error](err); ok {
		failed.NotApplied, failed.refused = false, false
	}
	return err
}
