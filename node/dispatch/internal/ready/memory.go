package ready

// Memory holds only the front of the ready rows: some tenants of each level, some flows of each of those tenants,
// and some keys of each of those flows. Each tenant, flow and key counts as one toward Config.MaxReady. Keys get half
// of the budget. Tenants and flows each get a pool of one eighth, and all of them are loaded as long as the pool lasts.
// Due timers do not count, because package timers has them in memory anyway.
//
// When a pool runs out, each level keeps a window of its tenants in memory, and each tenant a window of its flows. The
// window rotates: a class that has had its quota of picks yields to the next (weighted round robin). The rest of the
// budget is for these windows, so that one class's backlog cannot keep another's work out of memory.

const (
	// maxFlowKeys and minFlowKeys bound the keys of one flow in memory: see flowLimit. A flow is refilled at half of its
	// limit, which at the maximum is still enough for a round.
	maxFlowKeys = 2 * loadChunk
	minFlowKeys = 2
	// loadChunk is the most memory that each phase of a scan fills.
	loadChunk = 1024
	// maxPool bounds the pools of tenants and of flows, because some work under the lock takes time for each of them.
	maxPool = 1 << 14
	// windowQuota is how many picks a class of weight 1 gets each time that a window reaches it.
	windowQuota = 4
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
func (mb *memoryBudget) full() bool { return mb.used > mb.size-tenantCost }

// free returns how many more keys, flows and tenants fit.
func (mb *memoryBudget) free() int { return max(0, mb.size-mb.used) }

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

func (mb *memoryBudget) tenantPool() pool {
	return pool{min(mb.size/8, maxPool), mb.tenants, mb.levels}
}
func (mb *memoryBudget) flowPool() pool { return pool{min(mb.size/8, maxPool), mb.flows, mb.tenants} }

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
	if mb.tenantYields(lvl, t) && t.unloaded.at == "" {
		return 0
	}
	return mb.flowPool().capacity(t.flows, len(t.offers))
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
	return f.taken+len(f.rows) >= windowQuota && f.tenant.unloaded.some && mb.flowPool().tight()
}
