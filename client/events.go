package client

import (
	"context"
	"errors"

	"connectrpc.com/connect/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// ErrCursorExpired means that reading cannot continue from a cursor or time without
// losing events: retention has removed some, or the cursor is from another cluster or
// from before a restore. Start again from a later point, or reset the consumer.
var ErrCursorExpired = errors.New("event cursor expired")

// Event is one state change of a job or execution.
type Event = carillonv1.Event

// ReadEvents returns one page of events and the cursor that continues after them. With
// req.Wait it makes one long poll. It returns [ErrCursorExpired] if events after the
// cursor are no longer kept. To follow the stream with a durable checkpoint, use a
// [Consumer].
func (c *Client) ReadEvents(ctx context.Context, req *carillonv1.ReadEventsRequest) (*carillonv1.ReadEventsResponse, error) {
	res, err := unaryWaiting(ctx, c, req.GetWait().AsDuration(), c.events.ReadEvents, req)
	return res, ofCursor(err)
}

// CreateEventConsumer creates a named consumer, or returns the existing one if it has
// the same filter. It returns [ErrAlreadyExists] if the filter differs.
func (c *Client) CreateEventConsumer(ctx context.Context, req *carillonv1.CreateEventConsumerRequest) (*carillonv1.EventConsumer, error) {
	res, err := unary(ctx, c, standard, c.events.CreateEventConsumer, req)
	return res.GetConsumer(), ofCursor(err)
}

// GetEventConsumer returns a consumer with its checkpoint and lag.
func (c *Client) GetEventConsumer(ctx context.Context, req *carillonv1.GetEventConsumerRequest) (*carillonv1.EventConsumer, error) {
	res, err := unary(ctx, c, standard, c.events.GetEventConsumer, req)
	return res.GetConsumer(), err
}

// ListEventConsumers returns the consumers that the caller may see, ordered by name.
func (c *Client) ListEventConsumers(
	ctx context.Context, req *carillonv1.ListEventConsumersRequest,
) (*carillonv1.ListEventConsumersResponse, error) {
	return unary(ctx, c, standard, c.events.ListEventConsumers, req)
}

// CommitEventConsumer stores a consumer's checkpoint. It returns [ErrVersionConflict]
// if the consumer was reset, or committed by someone else, since req.ExpectedVersion.
func (c *Client) CommitEventConsumer(ctx context.Context, req *carillonv1.CommitEventConsumerRequest) (*carillonv1.EventConsumer, error) {
	res, err := unary(ctx, c, standard, c.events.CommitEventConsumer, req)
	return res.GetConsumer(), ofCursor(err)
}

// ResetEventConsumer moves a consumer's checkpoint, to replay or to skip events. A
// running [Consumer] follows within a few seconds.
func (c *Client) ResetEventConsumer(ctx context.Context, req *carillonv1.ResetEventConsumerRequest) (*carillonv1.EventConsumer, error) {
	res, err := unary(ctx, c, standard, c.events.ResetEventConsumer, req)
	return res.GetConsumer(), ofCursor(err)
}

// DeleteEventConsumer deletes a consumer and its checkpoint. It is retried only if the
// failed try is known to have had no effect.
func (c *Client) DeleteEventConsumer(ctx context.Context, req *carillonv1.DeleteEventConsumerRequest) error {
	_, err := unary(ctx, c, standard, c.events.DeleteEventConsumer, req)
	return err
}

// ofCursor marks the code out_of_range as ErrCursorExpired, which is what it means for
// a call of the event service.
func ofCursor(err error) error {
	var failed *Error
	if errors.As(err, &failed) && failed.Code == connect.CodeOutOfRange {
		failed.kind = ErrCursorExpired
	}
	return err
}
