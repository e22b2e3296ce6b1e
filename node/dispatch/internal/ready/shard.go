package ready

import (
	"cmp"
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
)

// Shard is the index's state for one term as the leader of a shard.
type Shard struct {
	// Access is set by the planner before it picks.
	Access Access

	ix        *Index
	id        uint32
	timers    *timers.Index
	permits   *shares.Shard
	settings  Settings
	queues    map[string]*shardQueue
	throttled throttled
	// claims lists those in flight.
	claims []*Claim
	// A shard is discovered once all levels with rows have been found, serving once it is loaded, and finally dropped.
	discovered, serving, dropped bool
	// missed buffers the executions that become ready before it is discovered.
	missed missed[result.ReadyRef]
	// waiting counts the ready executions and due jobs; read it with tally. census is nil unless it is still counting, and undercounted
	// means that it stopped early.
	waiting      Backlog
	census       *census
	recent       recentRows
	undercounted bool
}

// AddDiscovered creates the levels that DiscoverScan found. It returns false if too many executions became ready during the
// scan, which must then be repeated.
func (sh *Shard) AddDiscovered(found []result.ReadyRef) bool {
	for i := range found {
		lvl := sh.levelFor(found[i].Queue, rankOf(found[i].Priority))
		lvl.unloaded.add(lvl.prefix, lvl.isLoading())
	}
	missed := sh.missed
	if len(found)+len(missed.list) > 0 { // a missed execution may have been removed since
		sh.census = &census{from: []byte{keys.KindReady}}
	}
	sh.missed.list, sh.missed.over = nil, false
	if missed.over {
		return false
	}
	sh.discovered = true
	for i := range missed.list {
		sh.Add(&missed.list[i])
	}
	return true
}

// Serve marks the shard as loaded.
func (sh *Shard) Serve() {
	sh.serving = true
	for _, sq := range sh.inOrder() {
		sq.queue.workers.WorkArrived()
	}
}

// Apply records the ready rows that a log entry has written and removed. The entry's changes to timers must already be in the timer
// index. They take effect in between, so that a flow stays in memory while its timers become rows.
func (sh *Shard) Apply(effects *result.Effects) {
	sh.recent.countEntry()
	for i := range effects.Ready {
		sh.Add(&effects.Ready[i])
	}
	sh.SyncDue()
	for _, key := range effects.Unready {
		sh.remove(key)
	}
}

// Add records an execution that became ready.
func (sh *Shard) Add(ref *result.ReadyRef) {
	if !sh.discovered {
		sh.missed.add(*ref)
		return
	}
	lvl := sh.levelFor(ref.Queue, rankOf(ref.Priority))
	if !sh.leavesToCensus(ref.Key, true) {
		lvl.count(ref.Tenant, ref.FairnessKey, 1)
	}
	lvl.insert(entryOf(ref))
}

// remove removes an execution that stopped being ready other than by one of this dispatcher's claims.
func (sh *Shard) remove(key []byte) {
	ref, err := query.DecodeReady(key)
	if err != nil {
		sh.ix.cfg.Logger.Error("effects hold a malformed ready key", "shard", sh.id, "err", err)
		return
	}
	isCounted := !sh.leavesToCensus(key, false)
	if lvl := sh.levelOf(ref.Queue, rankOf(ref.Priority)); lvl != nil {
		if isCounted {
			lvl.count(ref.Tenant, ref.FairnessKey, -1)
		}
		lvl.remove(key, prefixLen(&ref))
	}
}

// levelOf returns the level of a queue and rank, or nil.
func (sh *Shard) levelOf(queue string, rank int) *Level {
	if sq := sh.queues[queue]; sq != nil {
		return sq.levels[rank]
	}
	return nil
}

// levelFor is levelOf, but creates the level if necessary.
func (sh *Shard) levelFor(queue string, rank int) *Level {
	sq := sh.queues[queue]
	if sq == nil {
		sq = &shardQueue{shard: sh, queue: sh.ix.Acquire(queue), offeredAt: -1, paused: sh.settings.pausedQueues[queue]}
		sh.queues[queue] = sq
	}
	if sq.levels[rank] == nil {
		prefix := string(keys.ReadyPriorityPrefix(queue, priorityOf(rank)))
		sq.levels[rank] = &Level{ix: sh.ix, sq: sq, rank: rank, prefix: prefix, flows: map[string]*flow{}, tenants: map[string]*tenantFlows{}}
		sh.ix.budget.levels++
	}
	return sq.levels[rank]
}

// inOrder returns the shard's queues sorted by name, for deterministic iteration.
func (sh *Shard) inOrder() []*shardQueue {
	return slices.SortedFunc(maps.Values(sh.queues), func(a, b *shardQueue) int { return cmp.Compare(a.queue.name, b.queue.name) })
}

// Levels returns the shard's levels in order.
func (sh *Shard) Levels() (levels []*Level) {
	for _, sq := range sh.inOrder() {
		levels = slices.AppendSeq(levels, sq.allLevels)
	}
	return levels
}
