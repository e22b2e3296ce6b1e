package maintenance

import (
	"context"
	"log/slog"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/rpc"
	"github.com/carillon-scheduler/carillon/store"
)

// Levels raises the level of the state machine in the shards that this node leads.
type Levels struct {
	Local    *hosted.Shards
	Plane    control.Plane
	Proposer rpc.Proposer
	// After is how long every node must have supported a level before it is used.
	After  time.Duration
	Logger *slog.Logger
}

// levelEvery is how often a node checks whether the level of its shards can be raised.
const levelEvery = 5 * time.Second

// Run raises the level of the shards that this node leads, until ctx ends. It waits until every store's binary has supported the
// higher level for lv.After, which leaves time to roll an upgrade back. A level is never lowered.
func (lv *Levels) Run(ctx context.Context) error {
	level, since := uint32(0), time.Now()
	for loop.Sleep(ctx, min(levelEvery, lv.After)) == nil {
		if len(lv.belowLevel(fsm.MaxLevel)) == 0 {
			continue
		}
		stores, err := lv.Plane.Stores(ctx)
		if err != nil {
			continue // never raise a level without a current list of the stores
		}
		if common := control.CommonLevel(stores); common != level {
			level, since = common, time.Now()
		}
		if time.Since(since) < lv.After {
			continue
		}
		for _, shard := range lv.belowLevel(level) {
			_, err := lv.Proposer.Do(ctx, shard, &storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: level}})
			if err != nil {
				lv.Logger.Debug("level not raised yet", "shard", shard, "level", level, "error", err)
				continue
			}
			lv.Logger.Info("every node supports a higher level, and the shard uses it", "shard", shard, "level", level)
		}
	}
	return nil
}

// belowLevel returns the shards that this node leads whose state machine is below level.
func (lv *Levels) belowLevel(level uint32) (shards []uint32) {
	for _, s := range lv.Local.Host.Status() {
		if !s.Established {
			continue
		}
		r := store.NewReader(lv.Local.Engine, s.Shard)
		if meta := fsm.ReadMeta(r); r.Err() == nil && meta.GetLevel() < level {
			shards = append(shards, s.Shard)
		}
	}
	return shards
}
