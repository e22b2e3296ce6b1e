package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// commitInterval is the minimum time between commits of a running consumer.
	commitInterval = time.Second
	// resetCheckInterval is how often a consumer with nothing to commit checks whether
	// it was reset.
	resetCheckInterval = 5 * time.Second
	// The delay after a failure doubles from firstConsumerDelay to lastConsumerDelay,
	// plus up to 50% jitter.
	firstConsumerDelay = 100 * time.Millisecond
	lastConsumerDelay  = 10 * time.Second
	// maxEventBatch is the largest page of events that a server returns.
	maxEventBatch = 1000
)

// EventHandler processes a batch of events, which is never empty. The events of one job
// are in order. An event can be delivered more than once; its id identifies repeats.
//
// Returning nil lets the checkpoint move past the batch. After an error the same batch
// is delivered again with backoff, for as long as it takes. Wrap the error with
// [RetryAfter] to wait longer, or with [NonRetryable] to stop the consumer instead.
type EventHandler func(ctx context.Context, events []*Event) error

// ConsumerConfig configures a [Consumer]. Only Name is required.
type ConsumerConfig struct {
	// Name identifies the checkpoint on the server. The consumer is created if it does
	// not exist.
	Name string
	// Filter selects the events, and must equal the filter of an existing consumer. Nil
	// accepts the existing filter, and selects all events for a new consumer.
	Filter *carillonv1.EventFilter
	// ReadFilter, if set, selects the events instead of the stored filter, which cannot
	// change. It lets a new version of a program read further types of events from the
	// same checkpoint.
	ReadFilter *carillonv1.EventFilter
	// Start is where a new consumer begins. The default is after the newest event.
	Start *carillonv1.EventStart
	// BatchSize is the maximum number of events in a batch, up to 1,000. The default is
	// 100.
	BatchSize int
	// Shared declares that several processes use Name, so that it is no cause for a warning
	// when another moves the checkpoint.
	Shared bool
	// Logger receives failures and resets. The default is the logger of [WithLogger],
	// or [slog.Default].
	Logger *slog.Logger
}

// Consumer delivers the event stream to a handler, at least once, and keeps its
// position on the server under a name. Create one with [NewConsumer].
//
// Run one process for each name. If several run, no event is lost and the checkpoint
// still advances, but they do not share the work: each may receive any event.
type Consumer struct {
	client  *Client
	config  ConsumerConfig
	handler EventHandler
}

// NewConsumer returns a consumer that passes events to handler. It makes no calls.
func NewConsumer(c *Client, config ConsumerConfig, handler EventHandler) *Consumer {
	return &Consumer{client: c, config: config, handler: handler}
}

// Run calls the handler with one batch at a time until ctx ends, and then returns nil.
// It commits the checkpoint at most once a second, and once more before it returns. It
// waits through outages, and follows a reset of the checkpoint within a few seconds.
//
// Run returns an error if the last commit fails, or if it cannot continue: the
// checkpoint has expired ([ErrCursorExpired]), the consumer was deleted ([ErrNotFound])
// or exists with another filter ([ErrAlreadyExists]), the server refuses the request,
// or the handler returned a [NonRetryable] error.
func (c *Consumer) Run(ctx context.Context) error {
	if err := c.validate(); err != nil {
		return err
	}
	r := &consumerRun{Consumer: c, log: cmp.Or(c.config.Logger, c.client.options.workerLogger).With("consumer", c.config.Name)}
	err := r.attach(ctx)
	for err == nil && ctx.Err() == nil {
		err = r.step(ctx)
	}
	if err = cmp.Or(err, r.commitOnExit(ctx)); err != nil {
		return fmt.Errorf("consumer %s: %w", c.config.Name, err)
	}
	return nil
}

func (c *Consumer) validate() error {
	switch size := c.config.BatchSize; {
	case c.config.Name == "":
		return fmt.Errorf("%w: the consumer needs a name", ErrInvalid)
	case c.handler == nil:
		return fmt.Errorf("%w: the consumer needs a handler", ErrInvalid)
	case size < 0 || size > maxEventBatch:
		return fmt.Errorf("%w: the batch size must be 1 to %d, is %d", ErrInvalid, maxEventBatch, size)
	}
	return nil
}

// consumerRun is the state of one call of Consumer.Run. Only that goroutine uses it.
type consumerRun struct {
	*Consumer
	log *slog.Logger

	// stored is the server's record of the consumer when it was last seen, at synced.
	stored *carillonv1.EventConsumer
	synced time.Time
	// cursor is the position after the last event that was handled or filtered out.
	cursor string
	// page holds the events after cursor that the handler has not yet accepted, or is nil.
	page *carillonv1.ReadEventsResponse
	// failures counts consecutive failed reads or deliveries. The next is due at retryAt.
	failures int
	retryAt  time.Time
}

// attach loads or creates the consumer, and waits through an outage to do so.
func (r *consumerRun) attach(ctx context.Context) error {
	for failures := 1; ; failures++ {
		stored, err := r.getOrCreate(ctx)
		switch {
		case err == nil:
			r.adopt(stored)
			return nil
		case ctx.Err() != nil:
			return nil
		case isFinal(err), errors.Is(err, ErrTLS), errors.Is(err, ErrAlreadyExists), errors.Is(err, ErrCursorExpired), isOverQuota(err):
			return err
		}
		r.log.Warn("cannot load the checkpoint", "error", err)
		sleep(ctx, consumerBackoff(failures))
	}
}

func (r *consumerRun) getOrCreate(ctx context.Context) (*carillonv1.EventConsumer, error) {
	if r.config.Filter == nil {
		stored, err := r.client.GetEventConsumer(ctx, &carillonv1.GetEventConsumerRequest{Name: r.config.Name})
		if !errors.Is(err, ErrNotFound) {
			return stored, err
		}
	}
	return r.client.CreateEventConsumer(ctx, &carillonv1.CreateEventConsumerRequest{
		Name: r.config.Name, Filter: r.config.Filter, Start: r.config.Start,
	})
}

// adopt continues from the server's checkpoint, and drops whatever was read before.
func (r *consumerRun) adopt(stored *carillonv1.EventConsumer) {
	r.stored, r.synced, r.cursor, r.page = stored, time.Now(), stored.GetCursor(), nil
	r.failures, r.retryAt = 0, time.Time{}
}

// step does the next thing that is due. It returns an error only if the run must end.
// No wait lasts beyond the next sync, so a failing handler delays neither the commit of
// earlier batches nor a reset that skips the failing one.
func (r *consumerRun) step(ctx context.Context) error {
	interval := resetCheckInterval
	if r.hasProgress() {
		interval = commitInterval
	}
	untilSync := time.Until(r.synced.Add(interval))
	switch untilRetry := time.Until(r.retryAt); {
	case untilSync <= 0:
		return r.sync(ctx)
	case untilRetry > 0:
		sleep(ctx, min(untilRetry, untilSync))
		return nil
	case r.page != nil:
		return r.deliver(ctx)
	default:
		return r.read(ctx, untilSync)
	}
}

// hasProgress reports whether the cursor is ahead of the stored checkpoint.
func (r *consumerRun) hasProgress() bool { return r.cursor != r.stored.GetCursor() }

func (r *consumerRun) read(ctx context.Context, wait time.Duration) error {
	req := &carillonv1.ReadEventsRequest{
		Filter: cmp.Or(r.config.ReadFilter, r.stored.GetFilter()), Cursor: r.cursor, PageSize: int32(r.config.BatchSize),
		Wait: durationpb.New(wait.Truncate(time.Millisecond) + time.Millisecond),
	}
	page, err := r.client.ReadEvents(ctx, req)
	if errors.Is(err, ErrCursorExpired) {
		// The checkpoint may have been reset already, as it is by a restore.
		moved, checkErr := r.followStored(ctx)
		if moved {
			return nil
		}
		err = cmp.Or(checkErr, err)
	}
	switch {
	case err != nil:
		r.postpone(0)
		return r.tolerate(ctx, "cannot read events", err)
	case len(page.GetEvents()) == 0:
		r.cursor = page.GetCursor()
	default:
		r.page = page
	}
	r.failures = 0
	return nil
}

func (r *consumerRun) deliver(ctx context.Context) error {
	var final *nonRetryable
	switch err := r.handler(ctx, r.page.GetEvents()); {
	case err == nil:
		r.cursor, r.page, r.failures = r.page.GetCursor(), nil, 0
	case errors.As(err, &final):
		return err
	case ctx.Err() == nil:
		after := &retryAfter{}
		errors.As(err, &after)
		delay := r.postpone(after.delay)
		r.log.Warn("events were not handled and will be delivered again",
			"events", len(r.page.GetEvents()), "failures", r.failures, "delay", delay.Round(time.Millisecond), "error", err)
	}
	return nil
}

// postpone counts a failure, and schedules and returns a delay of at least atLeast.
func (r *consumerRun) postpone(atLeast time.Duration) time.Duration {
	r.failures++
	delay := max(consumerBackoff(r.failures), atLeast)
	r.retryAt = time.Now().Add(delay)
	return delay
}

// sync commits the cursor, or follows the stored checkpoint if someone else has moved
// it. Events keep flowing between failed syncs, because reading them does not depend on
// the control plane, which stores the checkpoint.
func (r *consumerRun) sync(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, tryTimeout)
	defer cancel()
	var err error
	if r.hasProgress() {
		err = r.commit(limited)
	} else {
		_, err = r.followStored(limited)
	}
	if errors.Is(err, ErrVersionConflict) || errors.Is(err, ErrCursorExpired) {
		_, err = r.followStored(limited)
	}
	r.synced = time.Now()
	return r.tolerate(ctx, "cannot update the checkpoint", err)
}

func (r *consumerRun) commit(ctx context.Context) error {
	stored, err := r.client.CommitEventConsumer(ctx, &carillonv1.CommitEventConsumerRequest{
		Name: r.config.Name, Cursor: r.cursor, ExpectedVersion: r.stored.GetVersion(),
	})
	if err == nil {
		r.stored = stored
	}
	return err
}

// followStored adopts the server's checkpoint if it has changed, and reports whether it
// had. That loses nothing: either an operator chose the position, or another process has
// handled every event before it.
func (r *consumerRun) followStored(ctx context.Context) (moved bool, err error) {
	stored, err := r.client.GetEventConsumer(ctx, &carillonv1.GetEventConsumerRequest{Name: r.config.Name})
	if err != nil || stored.GetVersion() == r.stored.GetVersion() && stored.GetCursor() == r.stored.GetCursor() {
		return false, err
	}
	if !r.config.Shared {
		r.log.Warn("the checkpoint was reset, or another process uses this name; continuing from the stored checkpoint")
	}
	r.adopt(stored)
	return true, nil
}

// tolerate returns the error of a call if repeating the call cannot succeed. Otherwise
// it logs the error and returns nil. As in a worker, a refused token may yet be replaced.
func (r *consumerRun) tolerate(ctx context.Context, message string, err error) error {
	if err == nil || ctx.Err() != nil {
		return nil
	}
	mayBeRenewed := needsCredentials(err) && r.client.options.token != nil
	if errors.Is(err, ErrCursorExpired) || isFinal(err) && !mayBeRenewed {
		return err
	}
	r.log.Warn(message, "error", err)
	return nil
}

// commitOnExit stores the final position of a run. A newer checkpoint, from a reset or
// from another process, takes precedence.
func (r *consumerRun) commitOnExit(ctx context.Context) error {
	if !r.hasProgress() {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), drainTimeout)
	defer cancel()
	err := r.commit(ctx)
	if err == nil || errors.Is(err, ErrVersionConflict) {
		return nil
	}
	return fmt.Errorf("the last commit failed, so some events will be delivered again: %w", err)
}

// isOverQuota reports whether err is about a limit that waiting does not lift.
func isOverQuota(err error) bool {
	var failed *Error
	return errors.As(err, &failed) && errors.Is(failed, ErrOverloaded) && !failed.retryable(true)
}

// consumerBackoff returns the delay after the given number of consecutive failures.
func consumerBackoff(failures int) time.Duration {
	delay := min(lastConsumerDelay, firstConsumerDelay<<min(failures-1, 10))
	return delay + rand.N(delay/2)
}
