package ready

import (
	"cmp"
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/node/dispatch/internal/fair"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
)

// Memory holds only the front of the ready executions: some tenants of each level, some flows of each of those tenants,
// and some keys of each of those flows. Each tenant, flow and key counts as one toward Config.MaxReady. Keys get half
// of the budget. Tenants and flows each get a pool of one eighth, and all of them are loaded as long as the pool lasts.
//
// When a pool runs out, each level keeps a window of its tenants in memory, and each tenant a window of its flows. The
// window rotates: a class that has had its quota of picks yields to the next (weighted round robin). The rest of the
// budget is for these windows, so that one class's backlog cannot keep another's work out of memory.

const (
	// maxFlowKeys and minFlowKeys bound the keys of one flow in memory: see flowLimit. A flow is refilled at half of its
	// limit, which at the maximum is still enough for a round.
	maxFlowKeys = 2 * loadChunk
	minFlowKeys = 2
	// windowQuota is how many picks a class of weight 1 gets each time that a window reaches it.
	windowQuota = 4
	// newTenantCost is the memory needed to load a tenant: one unit each for the tenant, a flow and a key.
	newTenantCost = 3
)

// memoryBudget counts what the ready index holds in memory and decides how much more it may load.
type memoryBudget struct {
	// used counts ready keys, flows and tenants. size bounds it.
	used, size int
	// levels, tenants and flows count those in memory. A tenant counts once in each level.
	levels, tenants, flows int
	// shrunkTo is the lowest key limit to which all flows have been trimmed.
	shrunkTo int
}

// crowded reports whether memory is so scarce that only loads may add keys, since they bring the oldest work.
func (mb *memoryBudget) crowded() bool { return mb.used > mb.size/4*3 }

// full reports whether there is too little memory left to start a load.
func (mb *memoryBudget) full() bool { return mb.used > mb.size-newTenantCost }

// flowLimit returns the most keys that one flow may have in memory. It falls as flows are added, so that every flow can
// offer work.
func (mb *memoryBudget) flowLimit() int {
	limit := min(maxFlowKeys, max(minFlowKeys, (mb.size/2-mb.tenants)/max(1, mb.flows)))
	mb.shrunkTo = max(mb.shrunkTo, limit)
	return limit
}

// keyLimit is flowLimit for one flow. While memory lasts, one that is being served may instead have its tenant's part of a sixteenth of the
// budget. A tenant with one flow would otherwise run out of keys in every round beside one with thousands.
func (mb *memoryBudget) keyLimit(f *flow) int {
	if f.taken == 0 || mb.crowded() {
		return mb.flowLimit()
	}
	return max(mb.flowLimit(), min(maxFlowKeys, mb.size/16/max(1, mb.tenants*f.tenant.flows)))
}

// pool is the budget for tenants, whose owners are levels, or for flows, whose owners are tenants.
type pool struct{ size, used, owners int }

func (mb *memoryBudget) tenantPool() pool { return pool{mb.size / 8, mb.tenants, mb.levels} }
func (mb *memoryBudget) flowPool() pool   { return pool{mb.size / 8, mb.flows, mb.tenants} }

// tight reports whether unloaded classes may have to wait for loaded ones to yield.
func (p pool) tight() bool { return p.used > p.size/2 }

// capacity returns how many more entries an owner may load, or 0 if too few to be worth a load. The owner has known
// entries in memory, of which offering offer work. The result is the pool's spare space or, if that is low, the rest of
// the owner's window. Throttled entries do not count toward the window until the pool is overdrawn by half.
func (p pool) capacity(known, offering int) int {
	spare := p.size - p.used
	if spare >= p.size/8 {
		return spare
	}
	window := max(1, p.size/4/max(1, p.owners))
	if capacity := max(window-known, min(window-offering, spare+p.size/2)); 2*capacity >= window {
		return capacity
	}
	return 0
}

// tenantCapacity returns how many more tenants the level may load.
func (mb *memoryBudget) tenantCapacity(lvl *Level) int {
	return mb.tenantPool().capacity(len(lvl.tenants), len(lvl.offers))
}

// flowCapacity returns how many more flows the tenant may load. A tenant that is yielding first finishes the current
// rotation of its flows, because its position in that rotation is lost when it leaves memory.
func (mb *memoryBudget) flowCapacity(lvl *Level, t *tenantFlows) int {
	if mb.tenantYields(lvl, t) && t.unloaded.at == nil {
		return 0
	}
	return mb.flowPool().capacity(t.flows, len(t.offers))
}

// admits reports whether a new flow of the tenant may enter memory without a load.
func (ix *Index) admits(lvl *Level, tenant string) bool {
	if ix.budget.crowded() && !ix.trimFlows() {
		return false
	}
	if t := lvl.tenants[tenant]; t != nil {
		return ix.budget.flowCapacity(lvl, t) > 0
	}
	// trimFlows may have evicted this tenant, in which case only a load can bring it back.
	return ix.budget.tenantCapacity(lvl) > 0 && !lvl.unloaded.mayContain(lvl.tenantPrefix(tenant))
}

// tenantYields reports whether a tenant has used its quota while other tenants wait to be loaded.
func (mb *memoryBudget) tenantYields(lvl *Level, t *tenantFlows) bool {
	return lvl.unloaded.some && t.taken >= windowQuota*t.Account.Weight() && mb.tenantPool().tight()
}

// flowYields reports whether a flow has used its quota while other flows or tenants wait to be loaded.
func (mb *memoryBudget) flowYields(lvl *Level, f *flow) bool {
	return f.taken >= windowQuota && (f.tenant.unloaded.some && mb.flowPool().tight() || mb.tenantYields(lvl, f.tenant))
}

// hasKeysForQuota reports whether a flow has enough keys to last until it yields, so that loading more would be wasted.
func (mb *memoryBudget) hasKeysForQuota(f *flow) bool {
	return f.taken+len(f.items) >= windowQuota && f.tenant.unloaded.some && mb.flowPool().tight()
}

// trimFlows evicts the keys that flows hold beyond flowLimit, if that limit has fallen by a quarter since the last
// trim. It reports whether it made space for another flow.
func (ix *Index) trimFlows() bool {
	limit := ix.budget.flowLimit()
	if 4*limit > 3*ix.budget.shrunkTo {
		return false
	}
	ix.budget.shrunkTo = limit
	for lvl := range ix.allLevels {
		for _, f := range lvl.flowsWhere(func(f *flow) bool { return len(f.items) > limit }) {
			ix.evict(lvl, f, limit)
			ix.updateFlow(lvl, f)
		}
	}
	return !ix.budget.crowded()
}

// flowsWhere returns the level's flows that match, in key order.
func (lvl *Level) flowsWhere(match func(*flow) bool) []*flow {
	list := slices.DeleteFunc(slices.Collect(maps.Values(lvl.flows)), func(f *flow) bool { return !match(f) })
	slices.SortFunc(list, func(x, y *flow) int { return cmp.Compare(x.prefix, y.prefix) })
	return list
}

// stall records that a window is full and that some of its entries cannot be picked.
func (ix *Index) stall() {
	if !ix.stalled {
		ix.stalled = true
		ix.cfg.WakePlanner()
	}
}

// Reclaim evicts throttled entries that block a window, at most once in timing.RetireEvery, and retries the loads that wait for memory.
func (ix *Index) Reclaim(a *timing.Alarm) {
	if len(ix.toLoad) > 0 && ix.budget.full() {
		ix.cfg.WakeLoader() // a queue may have lost its workers, so that it can be retired
		a.WakeAfter(timing.RetireEvery)
	}
	if ix.stalled && !a.WaitsUntil(ix.movedAt.Add(timing.RetireEvery)) {
		ix.stalled, ix.movedAt = false, a.Now
		for lvl := range ix.allLevels {
			for _, f := range lvl.flowsWhere(lvl.blockedBy) {
				ix.evictBlocked(lvl, f)
			}
		}
	}
	if ix.stalled {
		a.WaitsUntil(ix.movedAt.Add(timing.RetireEvery))
	}
}

// blockedBy reports whether a flow or its tenant is throttled while others wait for its slot in the window.
func (lvl *Level) blockedBy(f *flow) bool {
	t := f.tenant
	return len(f.items) > 0 && (!f.IsOffered() && t.unloaded.some || !t.IsOffered() && lvl.unloaded.some)
}

// evictBlocked removes a flow as if it had used its quota. If its tenant offers no work, the tenant's quota is used up
// too.
func (ix *Index) evictBlocked(lvl *Level, f *flow) {
	t := f.tenant
	if !t.IsOffered() {
		t.taken = windowQuota * fair.MaxWeight
	}
	ix.removeFlow(lvl, f)
	ix.updateTenant(lvl, t)
}

// retire tries to free memory when it is full, and reports whether it succeeded. It first evicts the queues that have
// no workers, which stay dormant until one arrives. If that is not enough, it evicts the largest levels, which are
// reloaded after those already waiting.
func (ix *Index) retire() bool {
	now := ix.cfg.Clock()
	if !ix.retiredAt.IsZero() && now.Sub(ix.retiredAt) < timing.RetireEvery {
		return false
	}
	ix.retiredAt = now
	levels := slices.Collect(ix.allLevels)
	for _, lvl := range levels {
		if q := lvl.sq.queue; !q.workers.RecentlyPolled(now, timing.PollMemory) {
			q.dormant = true
			ix.resetLevel(lvl)
		}
	}
	ix.trimFlows()
	if ix.budget.full() {
		slices.SortStableFunc(levels, func(x, y *Level) int { return cmp.Compare(y.items+len(y.flows), x.items+len(x.flows)) })
		for i := 0; i < len(levels) && ix.budget.crowded(); i++ {
			ix.resetLevel(levels[i])
		}
	}
	return !ix.budget.full()
}
