package sim

import (
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/tuning"
	"github.com/carillon-scheduler/carillon/store"
)

// replicaSettings returns a clustered node's settings. With Config.SmallLimits, the log and the cache hold only a few entries.
func (c *cluster) replicaSettings() replica.Config {
	cfg := replica.Config{
		LogBytes: tuning.LaggingLogBytes, LogTailBytes: tuning.LogTailBytes,
		Patience: tuning.MaxQueueDelay, UrgentPatience: tuning.UrgentQueueDelay,
		Logger: c.logger, Faults: c.cfg.Faults.Replica,
		// The entries here are small, so lower thresholds are needed to mix all the ways of applying them.
		DeferWrites: 32 << c.rng.IntN(9), HandOffWrites: 1 << c.rng.IntN(8),
	}
	if c.runsOldRelease() {
		cfg.Faults.FirstLevel = c.level
	}
	cacheBytes := int64(tuning.RowCacheBytes)
	if c.cfg.SmallLimits {
		cfg.LogBytes, cacheBytes = 16<<10<<c.rng.IntN(3), 4<<10<<c.rng.IntN(7)
		cfg.LogTailBytes = cfg.LogBytes >> c.rng.IntN(3)
	}
	if c.cfg.Splits {
		cfg.CopyRows = 4 << c.rng.IntN(5)                                   // so that even a small shard changes while it is copied
		cfg.LogBytes, cfg.LogTailBytes = cfg.LogBytes/8, cfg.LogTailBytes/8 // so that a small log is truncated within one phase
	}
	if c.cfg.Archive {
		cfg.ArchiveLogBytes = 8 << 10 << c.rng.IntN(6)
	}
	cfg.Cache = store.NewCache(cacheBytes, keys.KindReady, keys.KindLeased)
	return cfg
}

// dispatcherSettings returns a node's settings. With Config.SmallLimits, a random half of them are tiny.
func (c *cluster) dispatcherSettings() dispatch.Config {
	cfg := dispatch.Config{Tick: tuning.FireTick, SlowTick: tuning.SlowFireTick, Faults: c.cfg.Faults.Dispatch}
	shrink(c, &cfg.Horizon, time.Second)
	shrink(c, &cfg.MaxTimers, 64)
	shrink(c, &cfg.MaxReady, 64)
	shrink(c, &cfg.Tick, time.Millisecond)
	cfg.SlowTick = min(cfg.SlowTick, 2*cfg.Tick)
	shrink(c, &cfg.Grace, time.Millisecond)
	shrink(c, &cfg.CongestedLeases, 1)
	shrink(c, &cfg.Linger, time.Millisecond)
	if c.cfg.Saturated {
		cfg.Grace, cfg.CongestedLeases = 10*time.Millisecond, 1
	}
	return cfg
}

func shrink[T any](c *cluster, setting *T, tiny T) {
	if c.cfg.SmallLimits && c.rng.IntN(2) == 0 {
		*setting = tiny
	}
}
