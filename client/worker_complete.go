package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/client/internal/transport"
	"github.com/carillon-scheduler/carillon/internal/base/truncate"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// completion is an attempt's outcome on its way to the server.
type completion struct {
	item *carillonv1.CompleteItem
	// contentType is the job's, if item may have a result.
	contentType string
	// done is called once, when the outcome has been accepted or given up.
	done func()
	// onDead, if set, is called before done if the outcome has made the execution a dead letter.
	onDead func()
	tries  int
	// shortened is set once the result has been truncated for a proxy, replaced once a
	// failure has taken the place of an invalid outcome, and denied once a denial has
	// been logged.
	shortened, replaced, denied bool
}

func (c *completion) Bytes() int { return c.item.SizeVT() + 8 }

func itemsOf(batch []*completion) []*carillonv1.CompleteItem {
	items := make([]*carillonv1.CompleteItem, len(batch))
	for i, c := range batch {
		items[i] = c.item
	}
	return items
}

// reporter delivers outcomes in batches, retrying each until the server responds or ctx
// ends. It is safe for concurrent use.
type reporter struct {
	ctx    context.Context
	worker *Worker
	log    *slog.Logger
	// first batches first tries, which an exchange may take. Retries are kept apart, so
	// that claims do not wait for a shard that is known to be unavailable.
	first, retries *merger[*completion]
	backingOff     sync.WaitGroup
}

func newReporter(ctx context.Context, w *Worker, log *slog.Logger) *reporter {
	r := &reporter{ctx: ctx, worker: w, log: log}
	r.first, r.retries = newMerger(r.send, completionLimits), newMerger(r.send, completionLimits)
	return r
}

// close waits for the reporter's goroutines. Every completion must be done, which is why
// adding one to a merger cannot fail.
func (r *reporter) close() {
	r.backingOff.Wait()
	r.first.Close()
	r.retries.Close()
}

// report queues an outcome and returns without waiting.
func (r *reporter) report(c *completion) { _ = r.first.Add(c) }

func (r *reporter) resend(batch ...*completion) {
	for _, c := range batch {
		_ = r.retries.Add(c)
	}
}

// send calls Complete for a batch.
func (r *reporter) send(batch []*completion) {
	ctx, cancel := context.WithTimeout(r.ctx, 2*tryTimeout)
	defer cancel()
	results, err := completeItems(ctx, r.worker.client, r.worker.config.Name, itemsOf(batch))
	switch failed, ok := errors.AsType[*Error](err); {
	case err == nil:
		r.resolveAll(batch, results)
	case len(batch) > 1 && ok && failed.fromServer && failed.Code == connect.CodeInvalidArgument:
		// One invalid item can fail the whole request. Split the batch so that only that
		// item gets the error.
		r.send(batch[:len(batch)/2])
		r.send(batch[len(batch)/2:])
	default:
		for _, c := range batch {
			r.fail(c, err)
		}
	}
}

// resolveAll acts on the server's result for each completion.
func (r *reporter) resolveAll(batch []*completion, results []*carillonv1.CompleteResult) {
	for i, c := range batch {
		if failed := results[i].GetError(); failed != nil {
			r.fail(c, newItemError(failed).ofLease())
			continue
		}
		r.worker.config.Metrics.accepted()
		if c.onDead != nil && results[i].GetState() == carillonv1.ExecutionState_EXECUTION_STATE_DEAD {
			c.onDead()
		}
		c.done()
	}
}

// fail gives a completion up, or sends it again after a backoff.
func (r *reporter) fail(c *completion, err error) {
	if c.tries++; !r.prepareRetry(c, err) {
		c.done()
		return
	}
	var hint time.Duration
	if failed, ok := errors.AsType[*Error](err); ok {
		hint = failed.RetryAfter
	}
	r.backingOff.Go(func() {
		sleep(r.ctx, backoff(c.tries, hint))
		r.resend(c)
	})
}

// prepareRetry logs a failure and reports whether to try again. An outcome that the
// server rejects as invalid, such as a snooze that is too long, is replaced by a failure,
// so that the execution is not left leased.
func (r *reporter) prepareRetry(c *completion, err error) bool {
	log := r.log.With("execution", c.item.GetExecutionId())
	tooLarge := strings.Contains(err.Error(), transport.ErrTooLarge.Error()) // an item's error is only text
	switch result := c.item.GetSucceeded().GetResult(); {
	case r.ctx.Err() != nil:
		log.Warn("completion not delivered: the attempt will count as lost when its lease expires, and will be retried if attempts remain",
			"succeeded", c.item.GetSucceeded() != nil, "error", err)
		return false
	case reportsTimeout(c.item) && (errors.Is(err, ErrStaleLease) || errors.Is(err, ErrAlreadyExists)):
		return false
	case errors.Is(err, ErrStaleLease), errors.Is(err, ErrAlreadyExists), errors.Is(err, ErrNotFound):
		log.Warn("completion rejected", "error", err)
		return false
	case tooLarge && len(c.item.Logs) > 0:
		log.Warn("completion rejected as too large, sending it without its log lines", "error", err)
		c.item.Logs = nil
	case tooLarge && len(result) > 0 && !c.shortened: // the work is done, and must not run again
		log.Warn("completion rejected as too large, sending it with a truncated result", "error", err)
		c.item.GetSucceeded().Result, c.shortened = truncate.Brief(result, isText(result, c.contentType)), true
	case errors.Is(err, ErrInvalid) && !c.replaced:
		log.Warn("outcome rejected, reporting the attempt as failed instead", "error", err)
		c.item.Outcome = failure(&carillonv1.Failed{Error: errorText(fmt.Errorf("outcome refused: %w", err))})
		c.replaced = true
	case needsCredentials(err):
		if !c.denied {
			log.Warn("completion denied, retrying until the credentials are accepted", "error", err)
		}
		c.denied, c.tries = true, max(c.tries, 5)
	case isFinal(err):
		log.Error("completion rejected", "error", err)
		return false
	}
	return true
}
