package rpc

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/shard"
	"github.com/carillon-scheduler/carillon/internal/staleness"
)

// staleRequest is a request that can allow stale reads.
type staleRequest interface {
	proto.Message
	GetStale() bool
	GetMaxStaleness() *durationpb.Duration
}

// withStaleness wraps a handler so that its stale reads respect the request's max_staleness, and the response reports their age.
// The handler only needs to pass the request's stale field to View.
func withStaleness[Req, Res any](handle func(context.Context, *Req) (*Res, error)) func(context.Context, *Req) (*Res, error) {
	if _, ok := any(new(Req)).(staleRequest); !ok {
		return handle
	}
	return func(ctx context.Context, req *Req) (*Res, error) {
		reads, err := newStaleReads(any(req).(staleRequest))
		switch {
		case err != nil:
			return nil, err
		case reads == nil:
			return handle(ctx, req)
		}
		res, err := handle(context.WithValue(ctx, staleReadsKey{}, reads), req)
		// A failure such as not_found can be the result of a stale read too.
		if worst, hasRead := reads.result(); (err == nil || hasRead) && callOf(ctx).Transfer != nil {
			staleness.Write(callOf(ctx).Header(), worst)
		}
		return res, err
	}
}

// staleReads holds one call's limit on the age of its stale reads, and the greatest age so far. It is safe for concurrent use.
type staleReads struct {
	// limit is 0 if any age is acceptable.
	limit time.Duration

	mu      sync.Mutex
	worst   staleness.Age
	hasRead bool
}

type staleReadsKey struct{}

// newStaleReads validates max_staleness, and sets the field stale that it implies. It returns nil if req allows no stale reads.
func newStaleReads(req staleRequest) (*staleReads, error) {
	if !req.GetStale() && req.GetMaxStaleness() == nil {
		return nil, nil
	}
	var v violations
	limitMS := v.duration("max_staleness", req.GetMaxStaleness(), 0, time.Millisecond, largestMaxStaleness)
	m := req.ProtoReflect()
	m.Set(m.Descriptor().Fields().ByName("stale"), protoreflect.ValueOfBool(true))
	return &staleReads{limit: time.Duration(limitMS) * time.Millisecond}, v.err()
}

// acceptAge reports whether the call that ctx belongs to may use data of the given age. If so, the age counts toward the one in
// its response.
func acceptAge(ctx context.Context, age staleness.Age) bool {
	s, ok := ctx.Value(staleReadsKey{}).(*staleReads)
	if !ok {
		return true
	}
	if s.limit > 0 && age.Exceeds(s.limit) {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.worst, s.hasRead = s.worst.Worse(age), true
	return true
}

func (s *staleReads) result() (worst staleness.Age, hasRead bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.worst, s.hasRead
}

// withoutStaleReads returns a context for reads whose results are not part of the call's response.
func withoutStaleReads(ctx context.Context) context.Context {
	return context.WithValue(ctx, staleReadsKey{}, nil)
}

// ageLimitedBackend is a Backend whose stale reads respect the limit of the call that makes them.
type ageLimitedBackend struct{ Backend }

// View repeats a stale read as a linearizable one if the replica is too old. It calls fn at most once.
func (b ageLimitedBackend) View(ctx context.Context, shardID uint32, stale bool, fn func(fsm.Reader) error) error {
	if !stale {
		return b.Backend.View(ctx, shardID, false, fn)
	}
	var age staleness.Age
	isTooOld := false
	err := b.Backend.View(ctx, shardID, true, func(r fsm.Reader) error {
		age = staleness.Of(r)
		if isTooOld = !acceptAge(ctx, age); isTooOld {
			return nil
		}
		return fn(r)
	})
	if err != nil || !isTooOld {
		return err
	}
	err = b.Backend.View(ctx, shardID, false, func(r fsm.Reader) error {
		acceptAge(ctx, staleness.Age{})
		return fn(r)
	})
	var unavailable *shard.Unavailable
	if !errors.As(err, &unavailable) {
		return err
	}
	problem := fmt.Sprintf("is %v old, which exceeds max_staleness", age.Duration.Round(time.Millisecond))
	if age.IsUnknown {
		problem = "is of unknown age, so it may exceed max_staleness"
	}
	return &shard.Unavailable{
		Reason:     fmt.Sprintf("the replica of shard %d %s, and an up-to-date read failed: %s", shardID, problem, unavailable.Reason),
		RetryAfter: unavailable.RetryAfter,
	}
}
