package maintenance

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// Levels raises the level of the state machine in the shards that this node leads. Its other exported methods may be called
// concurrently with Run.
type Levels struct {
	Local    *hosted.Shards
	Plane    control.Plane
	Proposer shard.Proposer
	// After is how long every node must have supported a level before it is used.
	After time.Duration
	// Founding is set if this node has begun to form the cluster and has not finished, as hosted.LoadFounding reports. A new
	// cluster has no upgrade to roll back, so it does not wait for After.
	Founding bool
	Logger   *slog.Logger
	Failures *Failures

	formed atomic.Bool
	// common is the highest level that all stores support, and since is when Run first saw that.
	common uint32
	since  time.Time
}

const (
	// levelEvery is how often a node checks whether the level of its shards can be raised.
	levelEvery = 5 * time.Second
	// formingTimeout is how long a founding node tries, in one start, to raise the shards of a new cluster.
	formingTimeout = time.Minute
)

// Forming reports whether the shards of a new cluster are still being raised to the newest level.
func (lv *Levels) Forming() bool { return lv.Founding && !lv.formed.Load() }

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
	for loop.Sleep(ctx, min(levelEvery, lv.After)) == nil {
		lv.check(ctx, lv.replicas())
	}
	return nil
}

// check raises the led shards whose wait is over. A node that leads nothing times the wait too, because it may become a leader at
// any moment.
func (lv *Levels) check(ctx context.Context, replicas replicaLevels) {
	if replicas.allAt(bound.MaxLevel) {
		return
	}
	stores, err := lv.Plane.Stores(ctx)
	if err != nil {
		return // never raise a level without a current list of the stores
	}
	for _, s := range stores {
		if s.Live && cluster.IsOld(s) {
			lv.Failures.report(ctx, workLevels, "an old node is ignored", "error", cluster.OldNodeError(s.Name))
		}
	}
	// Leaders of version 0.5.0 do not raise their shards to the level that this node's requests assume, until their own wait is over.
	lv.raise(ctx, replicas, bound.BaseLevel)
	if common := control.CommonLevel(stores); common != lv.common {
		lv.common, lv.since = common, time.Now()
	}
	if time.Since(lv.since) < lv.After {
		return
	}
	for _, shard := range lv.raise(ctx, replicas.onlyLed(), lv.common) {
		lv.Logger.Info("every node supports a higher level, and the shard uses it", "shard", shard, "level", lv.common)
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
		lv.raise(ctx, lv.replicas().onlyLed(), level)
		return lv.replicas().allAt(level)
	})
}

// raise proposes level to the shards whose replicas are below it, and returns those that have applied it.
func (lv *Levels) raise(ctx context.Context, replicas replicaLevels, level uint32) (raised []uint32) {
	var cmds []shard.Command
	for _, r := range replicas {
		if r.level < level {
			cmds = append(cmds, shard.Command{Shard: r.shard, Command: &storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: level}}})
		}
	}
	for i, out := range lv.Proposer.DoAll(ctx, cmds) {
		if out.Err != nil {
			lv.Failures.report(ctx, workLevels, "could not raise the level; will retry", "shard", cmds[i].Shard, "level", level, "error", out.Err)
			continue
		}
		raised = append(raised, cmds[i].Shard)
	}
	return raised
}

// replicaLevel is the level of a replica on this node, and whether it leads its shard.
type replicaLevel struct {
	shard, level uint32
	led          bool
}

type replicaLevels []replicaLevel

func (rs replicaLevels) onlyLed() replicaLevels {
	return slices.DeleteFunc(slices.Clone(rs), func(r replicaLevel) bool { return !r.led })
}

// allAt reports whether there are replicas and all have reached level.
func (rs replicaLevels) allAt(level uint32) bool {
	return len(rs) > 0 && !slices.ContainsFunc(rs, func(r replicaLevel) bool { return r.level < level })
}

// replicas returns the replicas on this node whose rows can be read.
func (lv *Levels) replicas() (replicas replicaLevels) {
	for _, s := range lv.Local.Host.Status() {
		r := store.NewReader(lv.Local.Engine, s.Shard)
		if meta := rows.ReadMeta(r); r.Err() == nil {
			replicas = append(replicas, replicaLevel{s.Shard, meta.GetLevel(), s.Established})
		}
	}
	return replicas
}
