package maintenance

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/rpc"
	"github.com/carillon-scheduler/carillon/store"
)

// Levels raises the level of the state machine in the shards that this node leads. Forming and Raised may be called concurrently
// with Run.
type Levels struct {
	Local    *hosted.Shards
	Plane    control.Plane
	Proposer rpc.Proposer
	// After is how long every node must have supported a level before it is used.
	After time.Duration
	// Founding is set if this node has begun to form the cluster and has not finished, as hosted.LoadFounding reports. A new
	// cluster has no upgrade to roll back, so it does not wait for After.
	Founding bool
	// Irreversible reports whether something else already rules out a rollback to a binary below control.AccessLevel, so that
	// there is no reason to delay that level. Higher levels still wait for After.
	Irreversible func() bool
	Logger       *slog.Logger

	formed, raised atomic.Bool
}

const (
	// levelEvery is how often a node checks whether the level of its shards can be raised.
	levelEvery = 5 * time.Second
	// formingTimeout is how long a founding node tries, in one start, to raise the shards of a new cluster.
	formingTimeout = time.Minute
)

// Forming reports whether the shards of a new cluster are still being raised to their first level.
func (lv *Levels) Forming() bool { return lv.Founding && !lv.formed.Load() }

// Raised reports whether a replica on this node has reached control.AccessLevel, which rules out a rollback to a binary that rejects
// signed lease tokens.
func (lv *Levels) Raised() bool { return lv.raised.Load() }

// Run raises the level of the shards that this node leads, until ctx ends. It waits until every store's binary has supported the
// higher level for lv.After, which leaves time to roll an upgrade back. A level is never lowered.
func (lv *Levels) Run(ctx context.Context) error {
	if lv.Founding {
		lv.raiseNewCluster(ctx)
		if ctx.Err() != nil {
			return nil // the next start continues
		}
		if err := hosted.SaveFounding(lv.Local.Engine, false); err != nil {
			return err
		}
		lv.formed.Store(true)
	}
	level, since := uint32(0), time.Now()
	for lv.noteRaised(); loop.Sleep(ctx, min(levelEvery, lv.After)) == nil; lv.noteRaised() {
		if led, _ := lv.belowLevel(fsm.MaxLevel); len(led) == 0 {
			continue
		}
		stores, err := lv.Plane.Stores(ctx)
		if err != nil {
			continue // never raise a level without a current list of the stores
		}
		if common := control.CommonLevel(stores); common != level {
			level, since = common, time.Now()
		}
		target := lv.target(level, time.Since(since))
		if target == 0 {
			continue
		}
		for _, shard := range lv.raise(ctx, target) {
			lv.Logger.Info("every node supports a higher level, and the shard uses it", "shard", shard, "level", target)
		}
	}
	return nil
}

// target returns the level to raise shards to when every store has supported common for the given time, or 0 to wait.
func (lv *Levels) target(common uint32, supported time.Duration) uint32 {
	switch {
	case supported >= lv.After:
		return common
	case lv.Irreversible():
		return min(common, control.AccessLevel)
	default:
		return 0
	}
}

func (lv *Levels) noteRaised() {
	if !lv.raised.Load() {
		_, below := lv.belowLevel(control.AccessLevel)
		lv.raised.Store(below < len(lv.Local.Host.Status()))
	}
}

// raiseNewCluster raises each shard as soon as this node leads it, and returns once all replicas on this node have the highest
// level that every store supports.
func (lv *Levels) raiseNewCluster(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, formingTimeout)
	defer cancel()
	// After a timeout, Run raises the remaining shards as it does after an upgrade.
	_ = loop.Until(ctx, func() bool {
		stores, err := lv.Plane.Stores(ctx)
		if err != nil {
			return false
		}
		level := control.CommonLevel(stores)
		lv.raise(ctx, level)
		_, replicas := lv.belowLevel(level)
		return replicas == 0 && len(lv.Local.Host.Status()) > 0
	})
}

// raise proposes level to the shards that this node leads and that are below it, and returns those that have applied it.
func (lv *Levels) raise(ctx context.Context, level uint32) (raised []uint32) {
	led, _ := lv.belowLevel(level)
	cmds := make([]rpc.ShardCommand, len(led))
	for i, shard := range led {
		cmds[i] = rpc.ShardCommand{Shard: shard, Command: &storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: level}}}
	}
	for i, out := range lv.Proposer.DoAll(ctx, cmds) {
		if out.Err != nil {
			lv.Logger.Debug("level not raised yet", "shard", led[i], "level", level, "error", out.Err)
			continue
		}
		raised = append(raised, led[i])
	}
	return raised
}

// belowLevel counts the replicas on this node whose state machine is below level, and returns the shards among them that this node
// leads.
func (lv *Levels) belowLevel(level uint32) (led []uint32, replicas int) {
	for _, s := range lv.Local.Host.Status() {
		r := store.NewReader(lv.Local.Engine, s.Shard)
		if meta := fsm.ReadMeta(r); r.Err() != nil || meta.GetLevel() >= level {
			continue
		}
		replicas++
		if s.Established {
			led = append(led, s.Shard)
		}
	}
	return led, replicas
}
