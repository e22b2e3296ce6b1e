package ready

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/node/dispatch/fair"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
)

// Loader decides which level is loaded next, and what is evicted to make room.
type Loader struct {
	cfg    *Config
	budget *memoryBudget
	levels iter.Seq[*Level]
	// waiting lists the levels that wait for a load, in order of arrival.
	waiting []*Level
	// retiredAt is when retire last tried to free memory.
	retiredAt time.Time
	// stalled is set when throttled entries fill a window. movedAt is when such entries were last evicted.
	stalled bool
	movedAt time.Time
}

// needsLoad reports whether the level has work that should be in memory and is not.
func (ld *Loader) needsLoad(lvl *Level) bool {
	return !lvl.sq.shard.dropped && !lvl.sq.paused && !lvl.sq.queue.dormant &&
		(len(lvl.lowFlows)+len(lvl.lowTenants) > 0 || lvl.unloaded.some && ld.budget.tenantCapacity(lvl) > 0)
}

// schedule queues the level if it needs a load.
func (ld *Loader) schedule(lvl *Level) {
	if lvl.unloaded.some && len(lvl.tenants) > len(lvl.offers) && ld.budget.tenantCapacity(lvl) == 0 {
		ld.stall()
	}
	if lvl.queued || lvl.isLoading() || !lvl.sq.shard.discovered || !ld.needsLoad(lvl) {
		return
	}
	lvl.queued = true
	ld.waiting = append(ld.waiting, lvl)
	if !ld.budget.full() {
		ld.cfg.WakeLoader()
	}
}

// memoryFreed wakes the loader's goroutine if it may have been waiting for memory.
func (ld *Loader) memoryFreed() {
	if ld.HasLoads() {
		ld.cfg.WakeLoader()
	}
}

// HasLoads reports whether a level waits for a load and there is memory for it.
func (ld *Loader) HasLoads() bool { return len(ld.waiting) > 0 && !ld.budget.full() }

// CanLoad reports whether the level needs a load and there is memory for it.
func (ld *Loader) CanLoad(lvl *Level) bool { return ld.needsLoad(lvl) && !ld.budget.full() }

// Next dequeues a level to load, freeing memory if necessary. It returns nil if there is none, or no memory.
func (ld *Loader) Next() (lvl *Level) {
	if len(ld.waiting) > 0 && (!ld.budget.full() || ld.retire()) {
		lvl, ld.waiting[0] = ld.waiting[0], nil
		ld.waiting = ld.waiting[1:]
	}
	return lvl
}

// MayOfferMore reports whether rows are being loaded, or the limits that throttle work have changed.
func (ix *Index) MayOfferMore() bool {
	for lvl := range ix.allLevels {
		l := &lvl.sq.shard.throttled
		if lvl.isLoading() || lvl.queued && !ix.budget.full() || l.changed && len(l.queues)+len(l.tenants) > 0 {
			return true
		}
	}
	return false
}

// makeRoom reports whether a new flow of the tenant may enter memory without a load. It evicts keys for that if it can.
func (ld *Loader) makeRoom(lvl *Level, tenant string) bool {
	if ld.budget.crowded() && !ld.trimFlows() {
		return false
	}
	if t := lvl.tenants[tenant]; t != nil {
		return ld.budget.flowCapacity(lvl, t) > 0
	}
	// trimFlows may have evicted this tenant, in which case only a load can bring it back.
	return ld.budget.tenantCapacity(lvl) > 0 && !(lvl.unloaded.some && lvl.unloaded.mayContain(lvl.tenantPrefix(tenant)))
}

// trimFlows evicts the keys that flows hold beyond flowLimit, if that limit has fallen by a quarter since the last
// trim. It reports whether it made space for another flow.
func (ld *Loader) trimFlows() bool {
	limit := ld.budget.flowLimit()
	if 4*limit > 3*ld.budget.shrunkTo {
		return false
	}
	ld.budget.shrunkTo = limit
	for lvl := range ld.levels {
		for _, f := range lvl.flowsWhere(func(f *flow) bool { return len(f.rows) > limit }) {
			lvl.evict(f, limit)
			f.rows = slices.Clone(f.rows)
			lvl.updateFlow(f)
		}
	}
	return !ld.budget.crowded()
}

// flowsWhere returns the level's flows that match, in key order.
func (lvl *Level) flowsWhere(match func(*flow) bool) []*flow {
	list := slices.DeleteFunc(slices.Collect(maps.Values(lvl.flows)), func(f *flow) bool { return !match(f) })
	slices.SortFunc(list, func(x, y *flow) int { return cmp.Compare(x.prefix, y.prefix) })
	return list
}

// stall records that a window is full and that some of its entries cannot be picked.
func (ld *Loader) stall() {
	if !ld.stalled {
		ld.stalled = true
		ld.cfg.WakePlanner()
	}
}

// Reclaim evicts throttled entries that block a window, at most once in timing.RetireEvery, and retries the loads that wait for memory.
func (ld *Loader) Reclaim(a *timing.Alarm) {
	if len(ld.waiting) > 0 && ld.budget.full() {
		ld.cfg.WakeLoader() // a queue may have lost its workers, so that it can be retired
		a.WakeAfter(timing.RetireEvery)
	}
	if ld.stalled && !a.WaitsUntil(ld.movedAt.Add(timing.RetireEvery)) {
		ld.stalled, ld.movedAt = false, a.Now
		for lvl := range ld.levels {
			for _, f := range lvl.flowsWhere(lvl.blockedBy) {
				lvl.evictBlocked(f)
			}
		}
	}
	if ld.stalled {
		a.WaitsUntil(ld.movedAt.Add(timing.RetireEvery))
	}
}

// blockedBy reports whether a flow or its tenant is throttled while others wait for its slot in the window.
func (lvl *Level) blockedBy(f *flow) bool {
	t := f.tenant
	return f.hasNext && (!f.IsOffered() && t.unloaded.some || !t.IsOffered() && lvl.unloaded.some)
}

// evictBlocked removes a flow as if it had used its quota. If its tenant offers no work, the tenant's quota is used up
// too.
func (lvl *Level) evictBlocked(f *flow) {
	t := f.tenant
	if !t.IsOffered() {
		t.taken = windowQuota * fair.MaxWeight
	}
	lvl.removeFlow(f)
	lvl.updateTenant(t)
}

// retire tries to free memory when it is full, and reports whether it succeeded. It first evicts the queues that have
// no workers, which stay dormant until one arrives. If that is not enough, it evicts the largest levels, which are
// reloaded after those already waiting.
func (ld *Loader) retire() bool {
	now := ld.cfg.Clock()
	if !ld.retiredAt.IsZero() && now.Sub(ld.retiredAt) < timing.RetireEvery {
		return false
	}
	ld.retiredAt = now
	levels := slices.Collect(ld.levels)
	for _, lvl := range levels {
		if q := lvl.sq.queue; !q.workers.RecentlyPolled(now, timing.PollMemory) {
			q.dormant = true
			lvl.reset()
		}
	}
	ld.trimFlows()
	if ld.budget.full() {
		slices.SortStableFunc(levels, func(x, y *Level) int { return cmp.Compare(y.rows+len(y.flows), x.rows+len(x.flows)) })
		for i := 0; i < len(levels) && ld.budget.crowded(); i++ {
			levels[i].reset()
		}
	}
	return !ld.budget.full()
}
