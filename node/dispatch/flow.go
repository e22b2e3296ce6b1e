package dispatch

import (
	"bytes"
	"slices"
)

// flow holds the ready executions of one tenant and fairness key in a level, in order of nominal time.
type flow struct {
	prefix string
	tenant *tenantFlows
	// key is the account of the fairness key.
	key   *account
	items []item
	// heapSlot is the flow's position in tenant.offers.
	heapSlot
	// more means that storage may have rows at or after from that are not in memory.
	more bool
	from []byte
	// changed means that from moved while the level was being loaded.
	changed bool
	// low means that the flow needs a refill and is counted in priorityLevel.low.
	low bool
	// taken counts the flow's picks since it entered memory.
	taken int
	// throttledMS is when the key's limit last throttled the flow, or 0 if it never has. own is the key's priority
	// scheduler, which is nil until needed.
	throttledMS int64
	own         *classScheduler
}

// newFlow adds an empty flow that is assumed to have no rows in storage. The caller must hold the lock.
func (ix *readyIndex) newFlow(lvl *priorityLevel, tenant, prefix string) *flow {
	t := lvl.tenants[tenant]
	if t == nil {
		t = ix.newTenant(lvl, tenant)
	}
	t.flows++
	key := prefix[len(lvl.prefix)+len(tenant)+1 : len(prefix)-1]
	s := &flow{prefix: prefix, tenant: t, key: t.acct.child(key, 1), heapSlot: heapSlot{at: -1}}
	lvl.flows[prefix] = s
	ix.budget.used++
	ix.budget.flows++
	return s
}

// evict drops the flow's keys from index n onward, to be reloaded later. It also records them for any load in progress,
// because that load may have started before they became ready and the flow may be removed before it ends. The caller must hold the lock.
func (ix *readyIndex) evict(lvl *priorityLevel, f *flow, n int) {
	if n < len(f.items) {
		for _, it := range f.items[n:] {
			lvl.noteSkipped(entry{it, len(f.prefix), f.tenant.name})
		}
		ix.countKeys(lvl, n-len(f.items))
		f.from = f.items[n].key
		clear(f.items[n:])
		f.items = f.items[:n]
		f.more, f.changed = !ix.cfg.Faults.ReadyKeysLost, true
	}
}

// invalidateFrom evicts the keys of e's flow from e onward and marks that range for reloading, whether or not storage
// has rows there. The caller must hold the lock.
func (ix *readyIndex) invalidateFrom(lvl *priorityLevel, e entry) {
	lvl.noteSkipped(e)
	f := lvl.flows[string(e.flow())]
	if f == nil {
		if lvl.mayContain(e.tenant, e.flow()) || lvl.tenantPaused(e.tenant) {
			return
		}
		f = ix.newFlow(lvl, e.tenant, string(e.flow()))
	}
	if f.more && bytes.Compare(f.from, e.key) <= 0 {
		return
	}
	at, _ := f.find(e.key)
	ix.evict(lvl, f, at)
	f.more, f.from, f.changed = true, e.key, true
	ix.updateFlow(lvl, f)
}

// updateFlow must be called after a flow's keys or bounds change. It repositions, throttles or removes the flow, and
// then updates its tenant. The caller must hold the lock.
func (ix *readyIndex) updateFlow(lvl *priorityLevel, f *flow) {
	if len(f.items) == 0 && (!f.more || ix.budget.full()) || ix.budget.flowYields(lvl, f) {
		ix.removeFlow(lvl, f)
	} else {
		f.tenant.offers.update(f, len(f.items) == 0 || ix.limiter.throttlesFlow(lvl, f))
		lvl.setLow(&f.low, f.more && len(f.items) <= ix.budget.keyLimit(f)/2 && !ix.budget.hasKeysForQuota(f))
	}
	ix.updateTenant(lvl, f.tenant)
}

// setLow sets the low flag of a flow or tenant and keeps lvl.low in step. The caller must hold the lock.
func (lvl *priorityLevel) setLow(mark *bool, low bool) {
	switch {
	case low && !*mark:
		lvl.low++
	case !low && *mark:
		lvl.low--
	}
	*mark = low
}

// removeFlow removes a flow from memory. If it has rows, a later scan of the unloaded flows finds it again. The caller
// must update its tenant. The caller must hold the lock.
func (ix *readyIndex) removeFlow(lvl *priorityLevel, f *flow) {
	f.tenant.offers.update(f, true)
	ix.evict(lvl, f, 0)
	if f.more {
		f.tenant.unloaded.add([]byte(f.prefix), lvl.loading)
	}
	lvl.setLow(&f.low, false)
	delete(lvl.flows, f.prefix)
	delete(lvl.sq.shard.limits.flows, f)
	f.key.unref()
	f.tenant.flows--
	ix.budget.used--
	ix.budget.flows--
	ix.memoryFreed()
}

// clearLevel drops all of a level's tenants, flows and keys from memory. The caller must hold the lock.
func (ix *readyIndex) clearLevel(lvl *priorityLevel) {
	ix.countKeys(lvl, -lvl.items)
	ix.budget.used -= len(lvl.flows) + len(lvl.tenants)
	ix.budget.flows -= len(lvl.flows)
	ix.budget.tenants -= len(lvl.tenants)
	ix.memoryFreed()
	lvl.clearThrottled()
	for _, f := range lvl.flows {
		f.key.unref()
	}
	for _, t := range lvl.tenants {
		t.acct.unref()
	}
	// Leave the heaps only after all references are dropped, so that which accounts survive does not depend on map
	// order.
	for _, f := range lvl.flows {
		f.tenant.offers.update(f, true)
		lvl.offers.update(f.tenant, len(f.tenant.offers) == 0)
	}
	lvl.flows, lvl.tenants, lvl.low = map[string]*flow{}, map[string]*tenantFlows{}, 0
}

// find returns the index of key in the flow, or the index at which to insert it.
func (f *flow) find(key []byte) (at int, ok bool) {
	if n := len(f.items); n > 0 && bytes.Compare(f.items[n-1].key, key) < 0 {
		return n, false
	}
	return slices.BinarySearchFunc(f.items, key, func(i item, key []byte) int { return bytes.Compare(i.key, key) })
}
