package propose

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

// LevelGate refuses calls and features until every shard has reached the level that they need. It is safe for concurrent use.
type LevelGate struct {
	Shards shard.Source
	// Forming reports whether the shards of a new cluster are still being raised to their first level.
	Forming func() bool
	// reached is a level that every shard is known to have. A level is never lowered.
	reached atomic.Uint32
}

const (
	// formingWait is how long a call waits for a new cluster to reach the level, and formingPoll how often it checks.
	formingWait = 5 * time.Second
	formingPoll = 20 * time.Millisecond
)

// isOpen reports whether every shard has reached the level. A new cluster serves calls shortly before that, so it is waited for.
func (g *LevelGate) isOpen(ctx context.Context, level uint32) (bool, error) {
	for waited := time.Duration(0); g.reached.Load() < level; waited += formingPoll {
		isForming := g.Forming() // before the read, because the level may be reached during it
		ok, err := query.HasLevel(ctx, g.Shards, level)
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

// Require is requireLevel for fsm.JobFeaturesLevel.
func (g *LevelGate) Require(ctx context.Context, feature string) error {
	return g.RequireLevel(ctx, fsm.JobFeaturesLevel, feature)
}

// RequireLevel returns failed_precondition, naming the feature, unless every shard has reached the level.
func (g *LevelGate) RequireLevel(ctx context.Context, level uint32, feature string) error {
	if ok, err := g.isOpen(ctx, level); ok || err != nil {
		return err
	}
	return connect.NewError(connect.CodeFailedPrecondition, fmt.Errorf(
		"%s needs state machine level %d, which the cluster reaches once every node is upgraded and --raise-level-after has passed",
		feature, level))
}

// RequireForJob is require for the features that a job's definition uses, if any.
func (g *LevelGate) RequireForJob(ctx context.Context, c *storagev1.CreateJob) error {
	switch {
	case c.Template.GetAttemptTimeoutMs() != 0:
		return g.Require(ctx, "attempt_timeout")
	case c.Template.GetRetry().GetMaxElapsedMs() != 0:
		return g.Require(ctx, "retry.max_elapsed")
	case c.UniqueKey != "":
		return g.Require(ctx, "unique_key")
	case c.DebounceKey != "":
		return g.Require(ctx, "debounce_key")
	case c.StrictOverlap:
		return g.Require(ctx, "strict_overlap")
	}
	return nil
}

// RequireForUpdate is require for the features that an update uses, if any.
func (g *LevelGate) RequireForUpdate(ctx context.Context, u *storagev1.UpdateJob) error {
	for _, field := range [...]string{"attempt_timeout", "strict_overlap"} {
		if slices.Contains(u.Fields, field) {
			return g.Require(ctx, field)
		}
	}
	return g.RequireForJob(ctx, &storagev1.CreateJob{Template: u.Template})
}
