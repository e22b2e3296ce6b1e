package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"connectrpc.com/connect"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// completion is an attempt's outcome, queued in the merger or in flight.
type completion struct {
	item *carillonv1.CompleteItem
	size int
	// settled is buffered and receives the one result.
	settled chan error
}

func (c *completion) Bytes() int { return c.size }

// settle reports an attempt's outcome, retrying until the server responds or r.work is
// cancelled. If the server rejects the outcome as invalid, such as a snooze that is
// too long, settle reports a failure instead, so that the execution is not left
// leased.
func (r *run) settle(item *carillonv1.CompleteItem) {
	replaced, denied := false, false
	for tries := 1; ; tries++ {
		err := r.completeMerged(item)
		if err == nil {
			r.metrics().accepted()
			return
		}
		log := r.log.With("execution", item.GetExecutionId())
		var failed *Error
		switch {
		case r.work.Err() != nil:
			log.Warn("completion not delivered: the attempt will count as lost when its lease expires, and will be retried if attempts remain",
				"succeeded", item.GetSucceeded() != nil, "error", err)
			return
		case errors.Is(err, ErrStaleLease) && reportsTimeout(item):
			return
		case errors.Is(err, ErrStaleLease), errors.Is(err, ErrAlreadyExists), errors.Is(err, ErrNotFound):
			log.Warn("completion rejected", "error", err)
			return
		case errors.Is(err, ErrInvalid) && !replaced:
			log.Warn("outcome rejected, reporting the attempt as failed instead", "error", err)
			item.Outcome = failure(&carillonv1.Failed{Error: errorText(fmt.Errorf("outcome refused: %w", err))})
			replaced = true
		case needsCredentials(err):
			if !denied {
				log.Warn("completion denied, retrying until the credentials are accepted", "error", err)
			}
			denied, tries = true, max(tries, 5)
		case isFinal(err):
			log.Error("completion rejected", "error", err)
			return
		}
		errors.As(err, &failed)
		var hint time.Duration
		if failed != nil {
			hint = failed.RetryAfter
		}
		sleep(r.work, backoff(tries, hint))
	}
}

func (r *run) completeMerged(item *carillonv1.CompleteItem) error {
	c := &completion{item: item, size: item.SizeVT() + 8, settled: make(chan error, 1)}
	if err := r.completions.Add(c); err != nil {
		return err
	}
	return <-c.settled
}

// sendCompletions sends a batch and delivers each item's result.
func (r *run) sendCompletions(batch []*completion) {
	items := make([]*carillonv1.CompleteItem, len(batch))
	for i, c := range batch {
		items[i] = c.item
	}
	ctx, cancel := context.WithTimeout(r.work, 2*tryTimeout)
	defer cancel()
	results, err := completeItems(ctx, r.worker.client, r.worker.config.Name, items)
	// One invalid item can fail the whole request. Split the batch so that only that
	// item gets the error.
	var failed *Error
	if len(batch) > 1 && errors.As(err, &failed) && failed.fromServer && failed.Code == connect.CodeInvalidArgument {
		half := len(batch) / 2
		r.sendCompletions(batch[:half])
		r.sendCompletions(batch[half:])
		return
	}
	for i, c := range batch {
		switch {
		case err != nil:
			c.settled <- err
		case results[i].GetError() != nil:
			c.settled <- newItemError(results[i].GetError()).ofLease()
		default:
			c.settled <- nil
		}
	}
}
