// Package ready caches the executions that are next in line, and picks them in fair order.
//
// Keys are kept in a tree of shard, queue, level, tenant and flow. A level has one priority; its rank is 0 for the highest. A flow has one
// fairness key. Work is offered if its key is in memory and no limit throttles it.
//
// Applied entries, due timers and the loader add keys, and the planner takes them. After each change the index updates the fair-queueing
// heaps, withdraws what a limit throttles, and schedules a load if it is running low.
//
// The caller holds the dispatcher's lock, except in ReadSettings, Discover and the Read methods, which alone read storage.
package ready

import (
	"cmp"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/fair"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/permits"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/tally"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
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
	cfg Config
	// shards is sorted by id.
	shards []*Shard
	queues map[string]*Queue
	budget memoryBudget
	// shares and weights hold the priority shares of queues and the weights of tenants that differ from the default.
	shares     map[string]fair.Shares
	weights    map[string]uint32
	reserved   permits.Reservations
	starved    bool
	passedOver uint64
	// toLoad lists the levels that wait for the loader, in order of arrival.
	toLoad []*Level
	// retiredAt is when retire last tried to free memory.
	retiredAt time.Time
	// stalled is set when throttled entries fill a window. movedAt is when such entries were last evicted.
	stalled bool
	movedAt time.Time
}

// New returns an index without shards.
func New(cfg Config) *Index {
	return &Index{cfg: cfg, queues: map[string]*Queue{}, budget: memoryBudget{size: cfg.MaxReady}, reserved: permits.Reservations{}}
}

// Shard is the index's state for one term as the leader of a shard.
type Shard struct {
	// Access is set by the planner before it picks.
	Access Access

	id        uint32
	timers    *timers.Index
	permits   *permits.Shard
	settings  Settings
	queues    map[string]*shardQueue
	throttled throttled
	// claims lists those in flight.
	claims []*Claim
	// A shard is discovered once all levels with rows have been found, serving once it is loaded, and finally dropped.
	discovered, serving, dropped bool
	// missed buffers the executions that become ready before it is discovered.
	missed missed[fsm.ReadyRef]
	// waiting counts the ready executions. census is nil unless it is still counting, and undercounted means that it stopped early.
	waiting      tally.Backlog
	census       *census
	recent       recentRows
	undercounted bool
	// lastDue is the last timer's key that refOf has decoded.
	lastDue fsm.ReadyRef
}

// AddShard adds a shard. Loading it takes SetSettings, AddDiscovered, scans of its levels, and Serve.
func (ix *Index) AddShard(id uint32, t *timers.Index, p *permits.Shard) *Shard {
	sh := &Shard{id: id, timers: t, permits: p, queues: map[string]*shardQueue{}, throttled: newThrottled()}
	ix.shards = append(ix.shards, sh)
	slices.SortFunc(ix.shards, func(a, b *Shard) int { return cmp.Compare(a.id, b.id) })
	return sh
}

// Serve marks the shard as loaded.
func (sh *Shard) Serve() {
	sh.serving = true
	for _, sq := range sh.inOrder() {
		sq.queue.workers.WorkArrived()
	}
}

// DropShard removes a shard. Its claims in flight need no result.
func (ix *Index) DropShard(sh *Shard) {
	sh.dropped = true
	ix.shards = slices.DeleteFunc(ix.shards, func(other *Shard) bool { return other == sh })
	for _, sq := range sh.inOrder() {
		for lvl := range sq.allLevels {
			ix.clearLevel(lvl)
			ix.budget.levels--
		}
		ix.setMask(sq, 0)
		ix.Release(sq.queue)
	}
}

// inOrder returns the shard's queues sorted by name, for deterministic iteration.
func (sh *Shard) inOrder() []*shardQueue {
	return slices.SortedFunc(maps.Values(sh.queues), func(a, b *shardQueue) int { return cmp.Compare(a.queue.name, b.queue.name) })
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

// Levels returns the shard's levels in order.
func (sh *Shard) Levels() (levels []*Level) {
	for _, sq := range sh.inOrder() {
		levels = slices.AppendSeq(levels, sq.allLevels)
	}
	return levels
}

func (sq *shardQueue) allLevels(yield func(*Level) bool) {
	for _, lvl := range &sq.levels {
		if lvl != nil && !yield(lvl) {
			return
		}
	}
}
