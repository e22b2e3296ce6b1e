package rpc

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/query"
	"github.com/carillon-scheduler/carillon/internal/shard"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// levelGate refuses calls and features until every shard has reached the level that they need. It is safe for concurrent use.
type levelGate struct {
	shards shard.Source
	// forming reports whether the shards of a new cluster are still being raised to their first level.
	forming func() bool
	// reached is a level that every shard is known to have. A level is never lowered.
	reached atomic.Uint32
}

const (
	// formingWait is how long a call waits for a new cluster to reach the level, and formingPoll how often it checks.
	formingWait = 5 * time.Second
	formingPoll = 20 * time.Millisecond
)

// isOpen reports whether every shard has reached the level. A new cluster serves calls shortly before that, so it is waited for.
func (g *levelGate) isOpen(ctx context.Context, level uint32) (bool, error) {
	for waited := time.Duration(0); g.reached.Load() < level; waited += formingPoll {
		isForming := g.forming() // before the read, because the level may be reached during it
		ok, err := query.HasLevel(ctx, g.shards, level)
		if ok {
			g.reached.Store(level)
		}
		if ok || err != nil || !isForming {
			return ok, err
		}
		if waited >= formingWait {
			return false, &shard.Unavailable{Reason: "the new cluster is still forming", RetryAfter: time.Second}
		}
		select {
		case <-ctx.Done():
			return false, ctx.Err()
		case <-time.After(formingPoll):
		}
	}
	return true, nil
}

// require is requireLevel for fsm.JobFeaturesLevel.
func (g *levelGate) require(ctx context.Context, feature string) error {
	return g.requireLevel(ctx, fsm.JobFeaturesLevel, feature)
}

// requireLevel returns failed_precondition, naming the feature, unless every shard has reached the level.
func (g *levelGate) requireLevel(ctx context.Context, level uint32, feature string) error {
	if ok, err := g.isOpen(ctx, level); ok || err != nil {
		return err
	}
	return connect.NewError(connect.CodeFailedPrecondition, fmt.Errorf(
		"%s needs state machine level %d, which the cluster reaches once every node is upgraded and --raise-level-after has passed",
		feature, level))
}

// requireForJob is require for the features that a job's definition uses, if any.
func (g *levelGate) requireForJob(ctx context.Context, c *storagev1.CreateJob) error {
	switch {
	case c.Template.GetAttemptTimeoutMs() != 0:
		return g.require(ctx, "attempt_timeout")
	case c.Template.GetRetry().GetMaxElapsedMs() != 0:
		return g.require(ctx, "retry.max_elapsed")
	case c.UniqueKey != "":
		return g.require(ctx, "unique_key")
	case c.DebounceKey != "":
		return g.require(ctx, "debounce_key")
	case c.StrictOverlap:
		return g.require(ctx, "strict_overlap")
	}
	return nil
}

// requireForUpdate is require for the features that an update uses, if any.
func (g *levelGate) requireForUpdate(ctx context.Context, u *storagev1.UpdateJob) error {
	for _, field := range [...]string{"attempt_timeout", "strict_overlap"} {
		if slices.Contains(u.Fields, field) {
			return g.require(ctx, field)
		}
	}
	return g.requireForJob(ctx, &storagev1.CreateJob{Template: u.Template})
}
