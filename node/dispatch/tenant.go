package dispatch

// tenantFlows holds the flows of one tenant in a level.
type tenantFlows struct {
	name string
	acct *account
	// flows counts the flows in memory, and offers is a heap of those that offer work. unloaded is the range in which
	// the tenant may have other flows.
	flows    int
	offers   fairHeap[*flow]
	unloaded unloaded
	// low means that the tenant needs more flows loaded and is counted in priorityLevel.low.
	low bool
	// taken counts the tenant's picks since it entered memory.
	taken int
	// throttledMS is when the tenant's rate last throttled it or, if it never has, when the tenant was first checked.
	// It is 0 if the tenant has no rate limit.
	throttledMS int64
	// heapSlot is the tenant's position in priorityLevel.offers.
	heapSlot
}

// newTenant adds a tenant that is assumed to have no rows in storage. The caller must hold the lock.
func (ix *readyIndex) newTenant(lvl *priorityLevel, name string) *tenantFlows {
	t := &tenantFlows{name: name, acct: lvl.sq.queue.accounts[lvl.rank].child(name, ix.fair.weights[name]), heapSlot: heapSlot{at: -1}}
	lvl.tenants[name] = t
	ix.budget.used++
	ix.budget.tenants++
	return t
}

// updateTenant must be called after a tenant's flows or unloaded range change. It repositions, throttles or removes the
// tenant, updates the level's offer, and schedules a load if one is needed. The caller must hold the lock.
func (ix *readyIndex) updateTenant(lvl *priorityLevel, t *tenantFlows) {
	lvl.offers.update(t, len(t.offers) == 0 || ix.limiter.throttlesTenant(lvl, t))
	has := lvl.sq.has &^ (1 << lvl.rank)
	if len(lvl.offers) > 0 {
		has |= 1 << lvl.rank
	}
	ix.setMask(lvl.sq, has)
	lvl.setLow(&t.low, t.unloaded.some && ix.budget.flowCapacity(lvl, t) > 0)
	switch {
	case t.flows == 0 && (!t.low || ix.budget.full()):
		ix.removeTenant(lvl, t)
	case t.unloaded.some && !t.low && t.flows > len(t.offers):
		ix.stall()
	}
	ix.scheduleLoad(lvl)
}

// removeTenant removes a tenant that has no flows in memory. If it has rows, a later scan of the unloaded tenants finds
// it again. The caller must hold the lock.
func (ix *readyIndex) removeTenant(lvl *priorityLevel, t *tenantFlows) {
	if t.unloaded.some {
		lvl.unloaded.add(lvl.tenantPrefix(t.name), lvl.loading)
	}
	lvl.setLow(&t.low, false)
	delete(lvl.tenants, t.name)
	lvl.sq.shard.limits.removeTenant(t)
	t.acct.unref()
	ix.budget.used--
	ix.budget.tenants--
	ix.memoryFreed()
}

// tenantPrefix returns the key prefix of the tenant's rows in the level.
func (lvl *priorityLevel) tenantPrefix(tenant string) []byte {
	return []byte(string(lvl.prefix) + tenant + "\x00")
}
