package rpc

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/backend"
	"github.com/carillon-scheduler/carillon/internal/eventlog"
	"github.com/carillon-scheduler/carillon/internal/shard"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// maxEventConsumers bounds the named consumers of a cluster, and maxOwnedEventConsumers those of an identity that is not an
	// operator of the whole cluster. Creates that race on different nodes can exceed them by one per node.
	maxEventConsumers      = 256
	maxOwnedEventConsumers = 32
	// consumerChangeAttempts is how often a change is tried while other calls keep changing the same consumer.
	consumerChangeAttempts = 5
)

// consumerService implements the calls of EventService that manage named consumers.
type consumerService struct {
	store backend.ConsumerStore
	log   *eventlog.Reader
	clock timeSource
	// creating is a semaphore with one slot, so that concurrent creates on this node cannot exceed the limits.
	creating oneAtATime
}

func (s *consumerService) create(
	ctx context.Context, req *carillonv1.CreateEventConsumerRequest,
) (*carillonv1.CreateEventConsumerResponse, error) {
	var v violations
	v.name("name", req.Name)
	filter, start := v.eventFilter(req.Filter), v.eventStart(req.Start, s.clock.NowMS())
	if err := v.err(); err != nil {
		return nil, err
	}
	stored, err := retryChange(func() (*carillonv1.EventConsumer, error) {
		if existing, err := s.store.Consumer(ctx, req.Name); existing != nil || err != nil {
			return existing, err
		}
		return s.add(ctx, req.Name, filter, start)
	})
	switch {
	case err != nil:
		return nil, err
	case !mayChangeConsumer(callerOf(ctx).effective, stored):
		err = fmt.Errorf("event consumer %q belongs to another identity with other grants; choose another name", req.Name)
	case !proto.Equal(stored.Filter, filter):
		err = fmt.Errorf("event consumer %q exists with a different filter; delete it, or choose another name", req.Name)
	default:
		return &carillonv1.CreateEventConsumerResponse{Consumer: stored}, s.describe(ctx, stored)
	}
	return nil, connect.NewError(connect.CodeAlreadyExists, err)
}

// add stores a new consumer.
func (s *consumerService) add(
	ctx context.Context, name string, filter *carillonv1.EventFilter, start eventlog.Start,
) (*carillonv1.EventConsumer, error) {
	added := &carillonv1.EventConsumer{Name: name, Filter: filter, Owner: callOf(ctx).actor, CreateTime: timeOf(s.clock.NowMS())}
	added.RequiredGrants = grantsFor(callerOf(ctx).principal, filter)
	cursor, err := s.log.Seek(ctx, start)
	if err != nil {
		return nil, eventLogError(err)
	}
	release, err := s.creating.acquire(ctx, nil, nil)
	if err != nil {
		return nil, err
	}
	defer release()
	if err := s.checkLimits(ctx, added); err != nil {
		return nil, err
	}
	return added, s.move(ctx, added, cursor)
}

func (s *consumerService) checkLimits(ctx context.Context, added *carillonv1.EventConsumer) error {
	all, err := s.store.Consumers(ctx)
	if err != nil {
		return err
	}
	owned := 0
	for _, other := range all {
		if other.Name == added.Name {
			return backend.ErrConsumerChanged
		}
		if other.Owner == added.Owner && mayChangeConsumer(callerOf(ctx).effective, other) {
			owned++
		}
	}
	switch {
	case len(all) >= maxEventConsumers:
		err = fmt.Errorf("the cluster has %d event consumers, which is the limit; delete one first", maxEventConsumers)
	case owned >= maxOwnedEventConsumers && !isClusterOperator(callerOf(ctx).effective):
		err = fmt.Errorf("%s has %d event consumers, which is the limit; delete one first", added.Owner, maxOwnedEventConsumers)
	default:
		return nil
	}
	return connect.NewError(connect.CodeFailedPrecondition, err)
}

func (s *consumerService) get(ctx context.Context, req *carillonv1.GetEventConsumerRequest) (*carillonv1.GetEventConsumerResponse, error) {
	stored, err := s.find(ctx, req.Name, maySeeConsumer, "permission to read all of its events")
	if err != nil {
		return nil, err
	}
	return &carillonv1.GetEventConsumerResponse{Consumer: stored}, s.describe(ctx, stored)
}

func (s *consumerService) list(ctx context.Context, _ *carillonv1.ListEventConsumersRequest) (*carillonv1.ListEventConsumersResponse, error) {
	all, err := s.store.Consumers(ctx)
	if err != nil {
		return nil, err
	}
	principal := callerOf(ctx).effective
	all = slices.DeleteFunc(all, func(c *carillonv1.EventConsumer) bool { return !maySeeConsumer(principal, c) })
	return &carillonv1.ListEventConsumersResponse{Consumers: all}, s.describe(ctx, all...)
}

func (s *consumerService) commit(
	ctx context.Context, req *carillonv1.CommitEventConsumerRequest,
) (*carillonv1.CommitEventConsumerResponse, error) {
	var v violations
	cursor := v.eventCursor(req.Cursor)
	if req.ExpectedVersion == 0 {
		v.add("expected_version", "is required: the consumer's version as last seen")
	}
	if err := v.err(); err != nil {
		return nil, err
	}
	stored, err := s.change(ctx, req.Name, func(stored *carillonv1.EventConsumer) error {
		switch {
		case stored.Cursor == req.Cursor:
			return nil
		case stored.Version != req.ExpectedVersion:
			conflict := connect.NewError(connect.CodeAborted, fmt.Errorf(
				"event consumer %q has version %d, not %d: it was reset, or another process is committing to it; continue from its stored cursor",
				req.Name, stored.Version, req.ExpectedVersion))
			addDetail(conflict, &carillonv1.VersionConflict{CurrentVersion: stored.Version})
			return conflict
		case s.log.IsForeign(ctx, cursor):
			return eventLogError(eventlog.ErrOtherHistory)
		}
		adoptConsumer(callerOf(ctx).principal, stored)
		return s.move(ctx, stored, cursor)
	})
	if err != nil {
		return nil, err
	}
	return &carillonv1.CommitEventConsumerResponse{Consumer: stored}, s.describe(ctx, stored)
}

func (s *consumerService) reset(
	ctx context.Context, req *carillonv1.ResetEventConsumerRequest,
) (*carillonv1.ResetEventConsumerResponse, error) {
	var v violations
	start := v.eventStart(req.Start, s.clock.NowMS())
	if err := v.err(); err != nil {
		return nil, err
	}
	cursor, seekErr := s.log.Seek(ctx, start) // before the consumer is read, so that a commit is unlikely to come between
	stored, err := s.change(ctx, req.Name, func(stored *carillonv1.EventConsumer) error {
		if seekErr != nil {
			return eventLogError(seekErr)
		}
		return s.move(ctx, stored, cursor)
	})
	if err != nil {
		return nil, err
	}
	return &carillonv1.ResetEventConsumerResponse{Consumer: stored}, s.describe(ctx, stored)
}

func (s *consumerService) delete(
	ctx context.Context, req *carillonv1.DeleteEventConsumerRequest,
) (*carillonv1.DeleteEventConsumerResponse, error) {
	_, err := s.change(ctx, req.Name, func(stored *carillonv1.EventConsumer) error {
		return s.store.DeleteConsumer(ctx, stored.Name, stored.Version)
	})
	if err != nil {
		return nil, err
	}
	return &carillonv1.DeleteEventConsumerResponse{}, nil
}

// find reads a consumer, and checks that the caller is allowed to use it. requirement says what a refused caller lacks.
func (s *consumerService) find(
	ctx context.Context, name string, isAllowed func(*access.Principal, *carillonv1.EventConsumer) bool, requirement string,
) (*carillonv1.EventConsumer, error) {
	var v violations
	if v.name("name", name); len(v.list) > 0 {
		return nil, v.err()
	}
	stored, err := s.store.Consumer(ctx, name)
	if err != nil {
		return nil, err
	}
	if stored == nil {
		return nil, notFound("no event consumer %q", name)
	}
	return stored, callerOf(ctx).authorizeConsumer(ctx, name, requirement, func(p *access.Principal) bool { return isAllowed(p, stored) })
}

// change reads a consumer that the caller may change, and calls write. It starts again if write fails with ErrConsumerChanged.
func (s *consumerService) change(
	ctx context.Context, name string, write func(*carillonv1.EventConsumer) error,
) (*carillonv1.EventConsumer, error) {
	return retryChange(func() (*carillonv1.EventConsumer, error) {
		stored, err := s.find(ctx, name, mayChangeConsumer, "the same grants as its creator, or the operator role for all of its events")
		if err != nil {
			return nil, err
		}
		return stored, write(stored)
	})
}

func retryChange(try func() (*carillonv1.EventConsumer, error)) (*carillonv1.EventConsumer, error) {
	for range consumerChangeAttempts {
		if stored, err := try(); !errors.Is(err, backend.ErrConsumerChanged) {
			return stored, err
		}
	}
	return nil, &shard.Unavailable{Reason: backend.ErrConsumerChanged.Error(), RetryAfter: movedRetryAfter}
}

// move stores c with a new checkpoint, and updates its version.
func (s *consumerService) move(ctx context.Context, c *carillonv1.EventConsumer, to eventlog.Cursor) (err error) {
	c.Cursor, c.CommitTime = to.String(), timeOf(s.clock.NowMS())
	c.Version, err = s.store.PutConsumer(ctx, c)
	return err
}

// describe completes stored consumers for a response. It leaves out the lag while a shard cannot be read, so that consumers can
// continue with the other shards.
func (s *consumerService) describe(ctx context.Context, consumers ...*carillonv1.EventConsumer) error {
	checkpoints := make([]string, len(consumers))
	for i, c := range consumers {
		checkpoints[i] = c.Cursor
		c.RequiredGrants = narrowGrants(c.RequiredGrants, c.Filter) // the caller may not know the creator's other tenants
	}
	cursors, err := s.log.Resolve(ctx, checkpoints)
	if err != nil {
		return eventLogError(err)
	}
	backlogs, err := s.log.Backlogs(ctx, cursors)
	for i, c := range consumers {
		if c.Cursor == "" {
			c.Cursor = cursors[i].String()
		}
		if err == nil {
			c.Lag, c.Expired = durationOf(backlogs[i].LagMS(s.clock.NowMS())), backlogs[i].Expired
		}
	}
	return nil
}
