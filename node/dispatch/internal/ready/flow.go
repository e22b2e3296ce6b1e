package ready

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/node/dispatch/internal/fair"
)

// flow holds the ready executions of one tenant and fairness key in a level, in order of nominal time.
type flow struct {
	prefix string
	tenant *tenantFlows
	// name is the fairness key.
	name  string
	items []item
	// Slot has the key's account and the flow's position in tenant.offers.
	fair.Slot
	// more means that storage may have rows at or after from that are not in memory.
	more bool
	from []byte
	// changed means that from moved while the level was being loaded.
	changed bool
	// low means that the flow needs a refill and is counted in Level.low.
	low bool
	// taken counts the flow's picks since it entered memory.
	taken int
	// throttledMS is when the key's limit last throttled the flow, or 0 if it never has. own is the key's priority
	// scheduler, which is nil until needed.
	throttledMS int64
	own         *fair.Class
}

// newFlow adds an empty flow that is assumed to have no rows in storage.
func (ix *Index) newFlow(lvl *Level, tenant, prefix string) *flow {
	t := lvl.tenants[tenant]
	if t == nil {
		t = ix.newTenant(lvl, tenant)
	}
	t.flows++
	key := prefix[len(lvl.prefix)+len(tenant)+1 : len(prefix)-1]
	s := &flow{prefix: prefix, tenant: t, name: key, Slot: fair.NewSlot(t.Account.Child(key, 1))}
	lvl.flows[prefix] = s
	ix.budget.used++
	ix.budget.flows++
	return s
}

// evict drops the flow's keys from index n onward, to be reloaded later. It also records them for any load in progress,
// because that load may have started before they became ready and the flow may be removed before it ends.
func (ix *Index) evict(lvl *Level, f *flow, n int) {
	if n < len(f.items) {
		for _, it := range f.items[n:] {
			lvl.noteSkipped(entry{it, len(f.prefix), f.tenant.name})
		}
		ix.countKeys(lvl, n-len(f.items))
		f.from = f.items[n].Key
		clear(f.items[n:])
		f.items = f.items[:n]
		f.more, f.changed = !ix.cfg.LosesKeys, true
	}
}

// invalidateFrom evicts the keys of e's flow from e onward and marks that range for reloading, whether or not storage
// has rows there.
func (ix *Index) invalidateFrom(lvl *Level, e entry) {
	lvl.noteSkipped(e)
	f := lvl.flows[string(e.flow())]
	if f == nil {
		if lvl.mayContain(e.tenant, e.flow()) || lvl.skipIfPaused(e.tenant) {
			return
		}
		f = ix.newFlow(lvl, e.tenant, string(e.flow()))
	}
	if f.more && bytes.Compare(f.from, e.Key) <= 0 {
		return
	}
	at, _ := f.find(e.Key)
	ix.evict(lvl, f, at)
	f.more, f.from, f.changed = true, e.Key, true
	ix.updateFlow(lvl, f)
}

// updateFlow must be called after a flow's keys or bounds change. It repositions, throttles or removes the flow, and
// then updates its tenant.
func (ix *Index) updateFlow(lvl *Level, f *flow) {
	if len(f.items) == 0 && (!f.more || ix.budget.full()) || ix.budget.flowYields(lvl, f) {
		ix.removeFlow(lvl, f)
	} else {
		f.tenant.offers.Update(f, len(f.items) == 0 || ix.throttlesFlow(lvl, f))
		lvl.setLow(&f.low, f.more && len(f.items) <= ix.budget.keyLimit(f)/2 && !ix.budget.hasKeysForQuota(f))
	}
	ix.updateTenant(lvl, f.tenant)
}

// setLow sets the low flag of a flow or tenant and keeps lvl.low in step.
func (lvl *Level) setLow(mark *bool, low bool) {
	switch {
	case low && !*mark:
		lvl.low++
	case !low && *mark:
		lvl.low--
	}
	*mark = low
}

// removeFlow removes a flow from memory. If it has rows, a later scan of the unloaded flows finds it again. The caller
// must update its tenant.
func (ix *Index) removeFlow(lvl *Level, f *flow) {
	f.tenant.offers.Update(f, true)
	ix.evict(lvl, f, 0)
	if f.more {
		f.tenant.unloaded.add([]byte(f.prefix), lvl.loading)
	}
	lvl.setLow(&f.low, false)
	delete(lvl.flows, f.prefix)
	delete(lvl.sq.shard.throttled.flows, f)
	f.Account.Unref()
	f.tenant.flows--
	ix.budget.used--
	ix.budget.flows--
	ix.memoryFreed()
}

// clearLevel drops all of a level's tenants, flows and keys from memory.
func (ix *Index) clearLevel(lvl *Level) {
	ix.countKeys(lvl, -lvl.items)
	ix.budget.used -= len(lvl.flows) + len(lvl.tenants)
	ix.budget.flows -= len(lvl.flows)
	ix.budget.tenants -= len(lvl.tenants)
	ix.memoryFreed()
	lvl.clearThrottled()
	for _, f := range lvl.flows {
		f.Account.Unref()
	}
	for _, t := range lvl.tenants {
		t.Account.Unref()
	}
	// Leave the heaps only after all references are dropped, so that which accounts survive does not depend on map
	// order.
	for _, f := range lvl.flows {
		f.tenant.offers.Update(f, true)
		lvl.offers.Update(f.tenant, len(f.tenant.offers) == 0)
	}
	lvl.flows, lvl.tenants, lvl.low = map[string]*flow{}, map[string]*tenantFlows{}, 0
}

// find returns the index of key in the flow, or the index at which to insert it.
func (f *flow) find(key []byte) (at int, ok bool) {
	if n := len(f.items); n > 0 && bytes.Compare(f.items[n-1].Key, key) < 0 {
		return n, false
	}
	return slices.BinarySearchFunc(f.items, key, func(i item, key []byte) int { return bytes.Compare(i.Key, key) })
}

func (f *flow) Oldest() *fair.Position        { return &f.items[0].Position }
func (t *tenantFlows) Oldest() *fair.Position { return t.offers[0].Oldest() }

// tenantFlows holds the flows of one tenant in a level.
type tenantFlows struct {
	name string
	// flows counts the flows in memory, and offers is a heap of those that offer work. unloaded is the range in which
	// the tenant may have other flows.
	flows    int
	offers   fair.Heap[*flow]
	unloaded unloaded
	// low means that the tenant needs more flows loaded and is counted in Level.low.
	low bool
	// taken counts the tenant's picks since it entered memory.
	taken int
	// throttledMS is when the tenant's rate last throttled it or, if it never has, when the tenant was first checked.
	// It is 0 if the tenant has no rate limit.
	throttledMS int64
	// Slot has the tenant's account and its position in Level.offers.
	fair.Slot
}

// newTenant adds a tenant that is assumed to have no rows in storage.
func (ix *Index) newTenant(lvl *Level, name string) *tenantFlows {
	t := &tenantFlows{name: name, Slot: fair.NewSlot(lvl.sq.queue.order.Account(lvl.rank).Child(name, ix.weights[name]))}
	lvl.tenants[name] = t
	ix.budget.used++
	ix.budget.tenants++
	return t
}

// updateTenant must be called after a tenant's flows or unloaded range change. It repositions, throttles or removes the
// tenant, updates the level's offer, and schedules a load if one is needed.
func (ix *Index) updateTenant(lvl *Level, t *tenantFlows) {
	lvl.offers.Update(t, len(t.offers) == 0 || ix.throttlesTenant(lvl, t))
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
// it again.
func (ix *Index) removeTenant(lvl *Level, t *tenantFlows) {
	if t.unloaded.some {
		lvl.unloaded.add(lvl.tenantPrefix(t.name), lvl.loading)
	}
	lvl.setLow(&t.low, false)
	delete(lvl.tenants, t.name)
	lvl.sq.shard.throttled.removeTenant(t, lvl.sq.shard.permits)
	t.Account.Unref()
	ix.budget.used--
	ix.budget.tenants--
	ix.memoryFreed()
}

// tenantPrefix returns the key prefix of the tenant's rows in the level.
func (lvl *Level) tenantPrefix(tenant string) []byte {
	return []byte(string(lvl.prefix) + tenant + "\x00")
}
