package ready

import "github.com/carillon-scheduler/carillon/node/dispatch/fair"

// tenantFlows holds the flows of one tenant in a level.
type tenantFlows struct {
	name string
	// flows counts the flows in memory, and offers is a heap of those that offer work. unloaded is the range in which
	// the tenant may have other flows.
	flows    int
	offers   fair.Heap[*flow]
	unloaded unloaded
	// low means that the tenant needs more flows loaded and is in Level.lowTenants.
	low bool
	// taken counts the tenant's picks since it entered memory.
	taken int
	// throttledMS is when the tenant's rate last throttled it or, if it never has, when the tenant was first checked.
	// It is 0 if the tenant has no rate limit.
	throttledMS int64
	// Slot has the tenant's account and its position in Level.offers.
	fair.Slot
}

func (t *tenantFlows) Oldest() *fair.Position { return t.offers[0].Oldest() }

// newTenant adds a tenant that is assumed to have no rows in storage.
func (lvl *Level) newTenant(name string) *tenantFlows {
	t := &tenantFlows{name: name, Slot: fair.NewSlot(lvl.sq.queue.order.Account(lvl.rank).Child(name, lvl.ix.weights[name]))}
	lvl.tenants[name] = t
	lvl.ix.budget.used++
	lvl.ix.budget.tenants++
	return t
}

// updateTenant must be called after a tenant's flows or unloaded range change. It repositions, throttles or removes the
// tenant, updates the level's offer, and schedules a load if one is needed.
func (lvl *Level) updateTenant(t *tenantFlows) {
	ix := lvl.ix
	lvl.offers.Update(t, len(t.offers) == 0 || ix.Limiter.throttlesTenant(lvl, t))
	has := lvl.sq.has &^ (1 << lvl.rank)
	if len(lvl.offers) > 0 {
		has |= 1 << lvl.rank
	}
	lvl.sq.setMask(has)
	lvl.lowTenants.set(t, &t.low, t.unloaded.some && ix.budget.flowCapacity(lvl, t) > 0)
	switch {
	case t.flows == 0 && (!t.low || ix.budget.full()):
		lvl.removeTenant(t)
	case t.unloaded.some && !t.low && t.flows > len(t.offers):
		ix.Loader.stall()
	}
	ix.Loader.schedule(lvl)
}

// removeTenant removes a tenant that has no flows in memory. If it has work, a later scan of the unloaded tenants finds
// it again.
func (lvl *Level) removeTenant(t *tenantFlows) {
	if t.unloaded.some {
		lvl.unloaded.add(lvl.tenantPrefix(t.name), lvl.isLoading())
	}
	lvl.lowTenants.set(t, &t.low, false)
	delete(lvl.tenants, t.name)
	lvl.sq.shard.throttled.removeTenant(t, lvl.sq.shard.permits)
	t.Account.Unref()
	lvl.ix.budget.used--
	lvl.ix.budget.tenants--
	lvl.ix.Loader.memoryFreed()
}

// tenantPrefix returns the key prefix of the tenant's rows in the level.
func (lvl *Level) tenantPrefix(tenant string) string { return lvl.prefix + tenant + "\x00" }
