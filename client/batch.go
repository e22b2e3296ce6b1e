package client

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/client/internal/transport"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// hasUnavailableItem reports whether res is the response to a batch, some of whose items
// the node could not get to their shards.
func hasUnavailableItem(res any) bool {
	switch res := res.(type) {
	case *carillonv1.BatchCreateJobsResponse:
		return slices.ContainsFunc(res.GetResults(), isUnavailable)
	case *carillonv1.HeartbeatResponse:
		return slices.ContainsFunc(res.GetResults(), isUnavailable)
	case *carillonv1.ExchangeResponse:
		return slices.ContainsFunc(res.GetResults(), isUnavailable)
	case *carillonv1.RecordJournalResponse:
		return slices.ContainsFunc(res.GetResults(), isUnavailable)
	case *carillonv1.CompleteResponse:
		return slices.ContainsFunc(res.GetResults(), isUnavailable)
	}
	return false
}

func isUnavailable[R interface{ GetError() *carillonv1.ItemError }](result R) bool {
	return result.GetError() != nil && newItemError(result.GetError()).shouldFailOver()
}

// splitter sends a batch in as many requests as a proxy's size limit requires, one at
// a time and in order.
type splitter[Result any] struct {
	// send makes one call for a range of the items.
	send func(from, to int) ([]Result, error)
	// rejected builds the result of an item that is too large by itself.
	rejected func(index int, failed *carillonv1.ItemError) Result
}

// results returns one result for each item in the range. If any part fails the whole
// batch does, and can be sent again because its items are idempotent.
func (s splitter[Result]) results(from, to int) ([]Result, error) {
	results, err := s.send(from, to)
	switch {
	case err == nil && len(results) != to-from:
		return nil, fmt.Errorf("the server sent %d results for %d items", len(results), to-from)
	case !errors.Is(err, transport.ErrTooLarge) || from == to:
		return results, err
	case to-from == 1:
		return []Result{s.rejected(from, &carillonv1.ItemError{Code: connect.CodeInvalidArgument.String(), Message: newError(err).Message})}, nil
	}
	middle := (from + to) / 2
	if results, err = s.results(from, middle); err != nil {
		return nil, err
	}
	rest, err := s.results(middle, to)
	if err != nil {
		return nil, mayBeApplied(err) // the first half was applied
	}
	return append(results, rest...), nil
}

func createItems(
	ctx context.Context, c *Client, p policy, requestID string, items []*carillonv1.CreateJobRequest,
) ([]*carillonv1.BatchCreateJobsResult, error) {
	isKeyless := func(item *carillonv1.CreateJobRequest) bool { return item.GetIdempotencyKey() == "" }
	sequences := failedSequences{}
	return splitter[*carillonv1.BatchCreateJobsResult]{
		send: func(from, to int) ([]*carillonv1.BatchCreateJobsResult, error) {
			// The server identifies a keyless item by its index. Empty items, which it
			// rejects one by one, keep that index the same however the batch is split.
			var padding []*carillonv1.CreateJobRequest
			if slices.ContainsFunc(items[from:to], isKeyless) {
				padding = slices.Repeat([]*carillonv1.CreateJobRequest{{}}, from)
			}
			req := &carillonv1.BatchCreateJobsRequest{Items: append(padding, items[from:to]...), RequestId: requestID, WithDetails: true}
			withheld := sequences.withhold(req.Items[len(padding):])
			res, err := unary(ctx, c, p, c.jobs.BatchCreateJobs, req)
			if failed, ok := errors.AsType[*Error](err); ok {
				failed.ofCreate() // the caller accounts for earlier tries
			}
			results := res.GetResults()
			if results = results[min(len(padding), len(results)):]; len(results) != to-from {
				return results, err
			}
			for _, i := range withheld {
				results[i] = refusedItem(earlierItemFailed())
			}
			for i, result := range results {
				sequences.record(items[from+i], result)
			}
			return results, err
		},
		rejected: func(index int, failed *carillonv1.ItemError) *carillonv1.BatchCreateJobsResult {
			result := refusedItem(failed)
			sequences.record(items[index], result)
			return result
		},
	}.results(0, len(items))
}

func refusedItem(failed *carillonv1.ItemError) *carillonv1.BatchCreateJobsResult {
	return &carillonv1.BatchCreateJobsResult{Result: &carillonv1.BatchCreateJobsResult_Error{Error: failed}}
}

func heartbeatItems(ctx context.Context, c *Client, worker string, items []*carillonv1.HeartbeatItem) ([]*carillonv1.HeartbeatResult, error) {
	return splitter[*carillonv1.HeartbeatResult]{
		send: func(from, to int) ([]*carillonv1.HeartbeatResult, error) {
			res, err := unary(ctx, c, standard, c.workers.Heartbeat, &carillonv1.HeartbeatRequest{Worker: worker, Items: items[from:to]})
			return res.GetResults(), err
		},
		rejected: func(_ int, failed *carillonv1.ItemError) *carillonv1.HeartbeatResult {
			return &carillonv1.HeartbeatResult{Error: failed}
		},
	}.results(0, len(items))
}

func completeItems(ctx context.Context, c *Client, worker string, items []*carillonv1.CompleteItem) ([]*carillonv1.CompleteResult, error) {
	return splitter[*carillonv1.CompleteResult]{
		send: func(from, to int) ([]*carillonv1.CompleteResult, error) {
			res, err := unary(ctx, c, standard, c.workers.Complete, &carillonv1.CompleteRequest{Worker: worker, Items: items[from:to]})
			return res.GetResults(), err
		},
		rejected: func(_ int, failed *carillonv1.ItemError) *carillonv1.CompleteResult {
			return &carillonv1.CompleteResult{Result: &carillonv1.CompleteResult_Error{Error: failed}}
		},
	}.results(0, len(items))
}
