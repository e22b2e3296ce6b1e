package ready

import (
	"math"
	"time"

	"github.com/carillon-scheduler/carillon/node/dispatch/fair"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	"github.com/carillon-scheduler/carillon/node/internal/backlog"
)

// Stats returns the number of keys, flows and tenants in memory, and of the picks that the state machine has skipped.
func (ix *Index) Stats() (inMemory int, passedOver uint64) {
	return ix.budget.used, ix.Picker.passedOver
}

// Backlog returns the shard's tallies, and whether the census has counted all of its rows.
func (sh *Shard) Backlog() (_ *Backlog, isCounted bool) {
	return sh.tally(), sh.serving && sh.census == nil && !sh.undercounted
}

// EachQueue calls fn with each queue's number of executions and the due time of the oldest on offer, or 0.
func (sh *Shard) EachQueue(fn func(name string, depth, oldestMS int64)) {
	for name, sq := range sh.queues {
		var depth int64
		for lvl := range sq.allLevels {
			depth += lvl.depth
		}
		fn(name, depth, sq.oldestMS())
	}
}

// oldestMS is the earliest time from which the age of an execution on offer counts, or 0 if there is none.
func (sq *shardQueue) oldestMS() int64 {
	ms := int64(math.MaxInt64)
	for lvl := range sq.allLevels {
		for _, t := range lvl.offers {
			for _, f := range t.offers {
				ms = f.oldestMS(ms)
			}
		}
	}
	if ms == math.MaxInt64 {
		return 0
	}
	return ms
}

// Late returns the overdue backlog of the saturated queues that no limit has throttled recently.
func (sh *Shard) Late(nowMS int64, now time.Time, isSaturated func(queue string) bool) (late backlog.Late) {
	for name, sq := range sh.queues {
		if isSaturated(name) && sq.mask != 0 && now.Sub(sq.queue.throttledAt) > timing.Overdue {
			late.Add(sq.late(nowMS - timing.Overdue.Milliseconds()))
		}
	}
	return late
}

// late returns the queue's backlog if it began before sinceMS, without the tenants and keys that are paused or have been throttled since.
func (sq *shardQueue) late(sinceMS int64) backlog.Late {
	sh, late, excluded := sq.shard, backlog.Late{OldestMS: sinceMS}, map[fair.Party]bool{}
	for tenant := range sh.settings.pausedTenants {
		excluded[fair.Party{Tenant: tenant, Queue: sq.queue.name}] = true
	}
	for lvl := range sq.allLevels {
		late.Jobs += lvl.depth
		for _, f := range lvl.flows {
			switch t := f.tenant; {
			case t.throttledMS > sinceMS || sh.throttled.tenants[t] != nil:
				excluded[fair.Party{Tenant: t.name, Queue: sq.queue.name}] = true
			case f.throttledMS > sinceMS || sh.throttled.flows[f] != nil:
				excluded[fair.Party{Tenant: t.name, Queue: sq.queue.name, Key: f.name}] = true
			default:
				late.OldestMS = f.oldestMS(late.OldestMS)
			}
		}
	}
	for p := range excluded {
		late.Jobs -= sh.tally().ByKey.Of[p] + sh.tally().ByQueue.Of[p] // only one of them has it
	}
	if late.Jobs <= 0 || late.OldestMS == sinceMS {
		return backlog.Late{}
	}
	return late
}
