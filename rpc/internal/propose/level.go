package propose

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// LevelGate refuses calls and features until every shard has reached the level that they need. It is safe for concurrent use.
type LevelGate struct {
	Shards shard.Source
	// Forming reports whether the shards of a new cluster are still being raised to the newest level.
	Forming func() bool
	// reached is a level that every shard is known to have. A level is never lowered.
	reached atomic.Uint32
	// shardLevels maps the id of a shard to a level that it is known to have.
	shardLevels sync.Map
	// lastMiss is when KnownToHave last found a shard below its level.
	lastMiss atomic.Pointer[time.Time]
}

const (
	// formingWait is how long a call waits for a new cluster to reach the level, and formingPoll how often it checks.
	formingWait = 5 * time.Second
	formingPoll = 20 * time.Millisecond
	// missMemory is how long KnownToHave repeats a negative result, and levelReadTimeout limits its reads.
	missMemory       = 250 * time.Millisecond
	levelReadTimeout = time.Second
)

// isOpen reports whether every shard has reached the level. A new cluster serves calls shortly before that, so it is waited for.
func (g *LevelGate) isOpen(ctx context.Context, level uint32) (bool, error) {
	for waited := time.Duration(0); g.reached.Load() < level; waited += formingPoll {
		isForming := g.Forming() // before the read, because the level may be reached during it
		ok, err := reads.HasLevel(ctx, g.Shards, level)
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

// KnownToHave reports whether every shard is known to have the level. It needs no quorum and is cheap enough for every claim, but may
// briefly be false after the level has been raised.
func (g *LevelGate) KnownToHave(ctx context.Context, level uint32) bool {
	if g.reached.Load() >= level || g.Forming() {
		ok, _ := g.isOpen(ctx, level)
		return ok
	}
	if miss := g.lastMiss.Load(); miss != nil && time.Since(*miss) < missMemory {
		return false
	}
	reading, cancel := context.WithTimeout(ctx, levelReadTimeout)
	defer cancel()
	ok := reads.SeemsToHaveLevel(reading, g.Shards, level)
	if ok {
		g.reached.Store(level)
	} else if ctx.Err() == nil {
		g.lastMiss.Store(new(time.Now()))
	}
	return ok
}

// ShardHasLevel reports whether a job's shard has reached the level. It does not depend on other shards, and may briefly be false
// after the level has been raised.
func (g *LevelGate) ShardHasLevel(ctx context.Context, job keys.JobRef, level uint32) (bool, error) {
	if g.reached.Load() >= level || g.Forming() {
		return g.isOpen(ctx, level)
	}
	id := g.Shards.ShardOf(job.Tenant, job.JobID)
	if known, ok := g.shardLevels.Load(id); ok && known.(uint32) >= level {
		return true, nil
	}
	has, err := reads.OfJob(ctx, g.Shards, job, true, func(r rows.Reader) (uint32, error) { return rows.ReadMeta(r).GetLevel(), nil })
	if err != nil {
		return false, err
	}
	g.shardLevels.Store(id, has)
	return has >= level, nil
}

// RequireOptions is RequireLevel for the job options that t uses, and those that an update names. t may be nil.
func (g *LevelGate) RequireOptions(ctx context.Context, t *storagev1.Template, names ...string) error {
	for o := spec.OptionAbove(bound.BaseLevel, t, names); o != nil; o = spec.OptionAbove(o.Level, t, names) {
		if err := g.RequireLevel(ctx, o.Level, o.Name); err != nil {
			return err
		}
	}
	return nil
}

// RequireFilter is RequireLevel for the filter of a task. A shard at a lower level ignores these fields, and would affect executions that
// do not match. A leader of version 0.5.0 serves such a shard until its own upgrade is complete.
func (g *LevelGate) RequireFilter(ctx context.Context, f *storagev1.Filter) error {
	if f.Selection == nil && f.SequenceKey == "" && f.DeadGroup == "" {
		return nil
	}
	return g.RequireLevel(ctx, bound.BaseLevel, "selecting with group, sequence or where")
}

// RequireLevel returns failed_precondition, naming the feature, unless every shard has reached the level.
func (g *LevelGate) RequireLevel(ctx context.Context, level uint32, feature string) error {
	if ok, err := g.isOpen(ctx, level); ok || err != nil {
		return err
	}
	return connect.Errorf(connect.CodeFailedPrecondition,
		"%s needs state machine level %d, which the cluster reaches once every node is upgraded and --raise-level-after has passed",
		feature, level)
}
