package events

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
)

const (
	// maxEventConsumers bounds the named consumers of a cluster, and maxOwnedEventConsumers those of an identity that is not an
	// operator of the whole cluster. Creates that race on different nodes can exceed them by one per node.
	maxEventConsumers      = 256
	maxOwnedEventConsumers = 32
	// consumerChangeAttempts is how often a change is tried while other calls keep changing the same consumer.
	consumerChangeAttempts = 5
	// lagSampleEvents is how many events are read to find the oldest. The shards take turns, so one would not be enough.
	lagSampleEvents = 512
)

// Consumers implements the calls of EventService that manage named consumers.
type Consumers struct {
	Store backend.ConsumerStore
	Log   *eventlog.Reader
	Clock backend.Clock
	// creating is a semaphore with one slot, so that concurrent creates on this node cannot exceed the limits.
	creating guard.OneAtATime
}

func (s *Consumers) Create(
	ctx context.Context, req *carillonv1.CreateEventConsumerRequest,
) (*carillonv1.CreateEventConsumerResponse, error) {
	var v validate.Violations
	v.Name("name", req.Name)
	filter, start := parseFilter(&v, req.Filter), parseStart(&v, req.Start, s.Clock.NowMS())
	if err := v.Err(); err != nil {
		return nil, err
	}
	stored, err := retryChange(func() (*carillonv1.EventConsumer, error) {
		if existing, err := s.Store.Consumer(ctx, req.Name); existing != nil || err != nil {
			return existing, err
		}
		return s.add(ctx, req.Name, filter, start)
	})
	switch {
	case err != nil:
		return nil, err
	case !mayChangeConsumer(guard.CallerOf(ctx).Effective, stored):
		err = fmt.Errorf("event consumer %q belongs to another identity with other grants; choose another name", req.Name)
	case !proto.Equal(stored.Filter, filter):
		err = fmt.Errorf("event consumer %q exists with a different filter; delete it, or choose another name", req.Name)
	default:
		return &carillonv1.CreateEventConsumerResponse{Consumer: stored}, s.describe(ctx, stored)
	}
	return nil, rpcerror.Wrap(connect.CodeAlreadyExists, err)
}

// add stores a new consumer.
func (s *Consumers) add(
	ctx context.Context, name string, filter *carillonv1.EventFilter, start eventlog.Start,
) (*carillonv1.EventConsumer, error) {
	added := &carillonv1.EventConsumer{Name: name, Filter: filter, Owner: call.From(ctx).Actor, CreateTime: convert.Time(s.Clock.NowMS())}
	added.RequiredGrants = grantsFor(guard.CallerOf(ctx).Principal, filter)
	cursor, err := s.Log.Seek(ctx, start)
	if err != nil {
		return nil, eventLogError(err)
	}
	release, err := s.creating.Acquire(ctx, nil, nil)
	if err != nil {
		return nil, err
	}
	defer release()
	if err := s.checkLimits(ctx, added); err != nil {
		return nil, err
	}
	return added, s.move(ctx, added, cursor)
}

func (s *Consumers) checkLimits(ctx context.Context, added *carillonv1.EventConsumer) error {
	all, err := s.Store.Consumers(ctx)
	if err != nil {
		return err
	}
	owned := 0
	for _, other := range all {
		if other.Name == added.Name {
			return backend.ErrConsumerChanged
		}
		if other.Owner == added.Owner && mayChangeConsumer(guard.CallerOf(ctx).Effective, other) {
			owned++
		}
	}
	switch {
	case len(all) >= maxEventConsumers:
		err = fmt.Errorf("the cluster has %d event consumers, which is the limit; delete one first", maxEventConsumers)
	case owned >= maxOwnedEventConsumers && !guard.IsClusterOperator(guard.CallerOf(ctx).Effective):
		err = fmt.Errorf("%s has %d event consumers, which is the limit; delete one first", added.Owner, maxOwnedEventConsumers)
	default:
		return nil
	}
	return rpcerror.Wrap(connect.CodeFailedPrecondition, err)
}

func (s *Consumers) Get(ctx context.Context, req *carillonv1.GetEventConsumerRequest) (*carillonv1.GetEventConsumerResponse, error) {
	stored, err := s.find(ctx, req.Name, maySeeConsumer, "permission to read all of its events")
	if err != nil {
		return nil, err
	}
	return &carillonv1.GetEventConsumerResponse{Consumer: stored}, s.describe(ctx, stored)
}

func (s *Consumers) List(ctx context.Context, _ *carillonv1.ListEventConsumersRequest) (*carillonv1.ListEventConsumersResponse, error) {
	all, err := s.Store.Consumers(ctx)
	if err != nil {
		return nil, err
	}
	principal := guard.CallerOf(ctx).Effective
	all = slices.DeleteFunc(all, func(c *carillonv1.EventConsumer) bool { return !maySeeConsumer(principal, c) })
	return &carillonv1.ListEventConsumersResponse{Consumers: all}, s.describe(ctx, all...)
}

func (s *Consumers) Commit(
	ctx context.Context, req *carillonv1.CommitEventConsumerRequest,
) (*carillonv1.CommitEventConsumerResponse, error) {
	var v validate.Violations
	cursor := parseCursor(&v, req.Cursor)
	if req.ExpectedVersion == 0 {
		v.Add("expected_version", "is required: the consumer's version as last seen")
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	stored, err := s.change(ctx, req.Name, func(stored *carillonv1.EventConsumer) error {
		switch {
		case stored.Cursor == req.Cursor:
			return nil
		case stored.Version != req.ExpectedVersion:
			conflict := connect.Errorf(connect.CodeAborted,
				"event consumer %q has version %d, not %d: it was reset, or another process is committing to it; continue from its stored cursor",
				req.Name, stored.Version, req.ExpectedVersion)
			conflict = apierror.WithDetail(conflict, &carillonv1.VersionConflict{CurrentVersion: stored.Version})
			return conflict
		case s.Log.IsForeign(ctx, cursor):
			return eventLogError(eventlog.ErrOtherHistory)
		}
		adoptConsumer(guard.CallerOf(ctx).Principal, stored)
		return s.move(ctx, stored, cursor)
	})
	if err != nil {
		return nil, err
	}
	return &carillonv1.CommitEventConsumerResponse{Consumer: stored}, s.describe(ctx, stored)
}

func (s *Consumers) Reset(ctx context.Context, req *carillonv1.ResetEventConsumerRequest) (*carillonv1.ResetEventConsumerResponse, error) {
	var v validate.Violations
	start := parseStart(&v, req.Start, s.Clock.NowMS())
	if err := v.Err(); err != nil {
		return nil, err
	}
	cursor, seekErr := s.Log.Seek(ctx, start) // before the consumer is read, so that a commit is unlikely to come between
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

func (s *Consumers) Delete(
	ctx context.Context, req *carillonv1.DeleteEventConsumerRequest,
) (*carillonv1.DeleteEventConsumerResponse, error) {
	_, err := s.change(ctx, req.Name, func(stored *carillonv1.EventConsumer) error {
		return s.Store.DeleteConsumer(ctx, stored.Name, stored.Version)
	})
	if err != nil {
		return nil, err
	}
	return &carillonv1.DeleteEventConsumerResponse{}, nil
}

// find reads a consumer, and checks that the caller is allowed to use it. requirement says what a refused caller lacks.
func (s *Consumers) find(
	ctx context.Context, name string, isAllowed func(*access.Principal, *carillonv1.EventConsumer) bool, requirement string,
) (*carillonv1.EventConsumer, error) {
	var v validate.Violations
	if v.Name("name", name); len(v.List) > 0 {
		return nil, v.Err()
	}
	stored, err := s.Store.Consumer(ctx, name)
	if err != nil {
		return nil, err
	}
	if stored == nil {
		return nil, apierror.NotFound("no event consumer %q", name)
	}
	return stored, guard.CallerOf(ctx).AuthorizeConsumer(ctx, name, requirement, func(p *access.Principal) bool { return isAllowed(p, stored) })
}

// change reads a consumer that the caller may change, and calls write. It starts again if write fails with ErrConsumerChanged.
func (s *Consumers) change(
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
	return nil, &shard.Unavailable{Reason: backend.ErrConsumerChanged.Error(), RetryAfter: apierror.MovedRetryAfter}
}

// move stores c with a new checkpoint, and updates its version.
func (s *Consumers) move(ctx context.Context, c *carillonv1.EventConsumer, to eventlog.Cursor) (err error) {
	c.Cursor, c.CommitTime = to.String(), convert.Time(s.Clock.NowMS())
	c.Version, err = s.Store.PutConsumer(ctx, c)
	return err
}

// describe completes stored consumers for a response. It leaves out the lag while a shard cannot be read, so that consumers can
// continue with the other shards.
func (s *Consumers) describe(ctx context.Context, consumers ...*carillonv1.EventConsumer) error {
	checkpoints := make([]string, len(consumers))
	for i, c := range consumers {
		checkpoints[i] = c.Cursor
		c.RequiredGrants = narrowGrants(c.RequiredGrants, c.Filter) // the caller may not know the creator's other tenants
	}
	cursors, err := s.Log.Resolve(ctx, checkpoints)
	if err != nil {
		return eventLogError(err)
	}
	backlogs, err := s.Log.Backlogs(ctx, cursors)
	for i, c := range consumers {
		if c.Cursor == "" {
			c.Cursor = cursors[i].String()
		}
		if err == nil {
			c.Lag, c.Expired = s.lagOf(ctx, cursors[i], backlogs[i]), backlogs[i].Expired
		}
	}
	return nil
}

// lagOf returns the age of the oldest event after a cursor that the caller may read, or nil if that is unknown.
func (s *Consumers) lagOf(ctx context.Context, cursor eventlog.Cursor, backlog eventlog.Backlog) *durationpb.Duration {
	if caller := guard.CallerOf(ctx); backlog.OldestMS != 0 && !caller.MayRead(access.All, access.All) {
		page, err := s.Log.Read(ctx, eventlog.Query{Cursor: cursor, Match: caller.MayReadEvent, Limit: lagSampleEvents})
		switch {
		case len(page.Events) > 0:
			backlog.OldestMS = page.Events[0].Position.AtMS
		case err == nil && page.CaughtUp:
			backlog.OldestMS = 0
		default:
			return nil
		}
	}
	return convert.Duration(backlog.LagMS(s.Clock.NowMS()))
}
