// Package ready caches the executions that are next in line, and picks them in fair order.
//
// They are kept in a tree of shard, queue, level, tenant and flow. A level has one priority; its rank is 0 for the highest. A flow has one
// fairness key. It merges two lists that are sorted by due time: the first of its ready rows, and its due timers, which package timers
// keeps. Work is offered if its flow is in memory and no limit throttles it.
//
// Applied entries and due timers change the tree through a Shard. Three parts of the Index work on it:
//
//   - The Picker takes executions for claims.
//   - The Loader decides which rows to read next and which to evict. The code in scan.go reads them.
//   - The Limiter withdraws what a limit throttles.
//
// The caller holds the dispatcher's lock. Only ReadSettings and ReadChanges, which do not use the index, read storage.
package ready

import (
	"cmp"
	"log/slog"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/node/dispatch/fair"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
)

// Config is what an Index needs from the dispatcher. MaxReady, Clock and ClockStands are those of dispatch.Config.
type Config struct {
	MaxReady int
	// The clocks are read only for limits and loads. NowMS is the host's.
	NowMS                   func() int64
	Clock                   func() time.Time
	ClockStands             bool
	WakePlanner, WakeLoader func()
	Logger                  *slog.Logger
	// LosesKeys is the deliberate bug ReadyKeysLost.
	LosesKeys bool
}

// Index holds the ready executions of all shards led here.
type Index struct {
	Picker  Picker
	Loader  Loader
	Limiter Limiter

	cfg Config
	// shards is sorted by id.
	shards []*Shard
	queues map[string]*Queue
	budget memoryBudget
	// shares and weights hold the priority shares of queues and the weights of tenants that differ from the default. They are the maps
	// of the shard weighedBy.
	shares    map[string]fair.Shares
	weights   map[string]uint32
	weighedBy *Shard
}

// New returns an index without shards.
func New(cfg Config) *Index {
	ix := &Index{cfg: cfg, queues: map[string]*Queue{}, budget: memoryBudget{size: cfg.MaxReady}}
	ix.Limiter = Limiter{ix: ix, cfg: &ix.cfg, reserved: shares.Reservations{}}
	ix.Picker = Picker{limiter: &ix.Limiter}
	ix.Loader = Loader{cfg: &ix.cfg, budget: &ix.budget, levels: ix.allLevels}
	return ix
}

// AddShard adds a shard. Loading it takes SetSettings, AddDiscovered, scans of its levels, and Serve.
func (ix *Index) AddShard(id uint32, t *timers.Index, p *shares.Shard) *Shard {
	sh := &Shard{ix: ix, id: id, timers: t, permits: p, queues: map[string]*shardQueue{}, throttled: newThrottled()}
	ix.shards = append(ix.shards, sh)
	slices.SortFunc(ix.shards, func(a, b *Shard) int { return cmp.Compare(a.id, b.id) })
	return sh
}

// DropShard removes a shard. Its claims in flight need no result.
func (ix *Index) DropShard(sh *Shard) {
	sh.dropped = true
	ix.shards = slices.DeleteFunc(ix.shards, func(other *Shard) bool { return other == sh })
	for _, sq := range sh.inOrder() {
		for lvl := range sq.allLevels {
			lvl.clear()
			lvl.countExecutions(-lvl.executions)
			ix.budget.levels--
		}
		sq.setMask(0)
		ix.Release(sq.queue)
	}
	if ix.weighedBy == sh { // its settings may have lagged
		ix.weighedBy = nil
		if i := slices.IndexFunc(ix.shards, (*Shard).hasSettings); i >= 0 {
			ix.adoptWeights(ix.shards[i])
		}
	}
}

// allLevels iterates over the levels of all shards in a deterministic order.
func (ix *Index) allLevels(yield func(*Level) bool) {
	for _, sh := range ix.shards {
		for _, lvl := range sh.Levels() {
			if !yield(lvl) {
				return
			}
		}
	}
}
