package ready

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/node/dispatch/fair"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
)

// flow holds the work of one tenant and fairness key in a level, in order of due time.
type flow struct {
	prefix string
	tenant *tenantFlows
	// name is the fairness key.
	name string
	// rows holds the first ready rows. more means that storage may have others, at or after from.
	rows []scannedRow
	more bool
	from []byte
	// due holds the due timers, and may be nil.
	due *timers.Flow
	// next is the position of the next execution if hasNext is set, and isTimerNext says which list has it.
	next                 fair.Position
	hasNext, isTimerNext bool
	// Slot has the key's account and the flow's position in tenant.offers.
	fair.Slot
	// changed means that from moved while the level was being loaded.
	changed bool
	// low means that the flow needs a refill and is in Level.lowFlows.
	low bool
	// taken counts the flow's picks since it entered memory.
	taken int
	// throttledMS is when the key's limit last throttled the flow, or 0 if it never has. own is the key's priority
	// scheduler, which is nil until needed.
	throttledMS int64
	own         *fair.Class
}

// findNext decides which execution is next. There is none if a row that is not in memory may go first.
func (f *flow) findNext() {
	switch {
	case len(f.rows) > 0:
		f.isTimerNext = f.due.StartsBefore(f.rows[0].DueMS, f.rows[0].Key)
	case f.more: // from is a key, or the prefix if no row has been read yet
		f.isTimerNext = len(f.from) > len(f.prefix) && f.due.StartsBefore(timers.TimeIn(f.from[len(f.prefix):]), f.from)
	default:
		f.isTimerNext = f.due.Len() > 0
	}
	f.hasNext = f.isTimerNext || len(f.rows) > 0
	if f.isTimerNext {
		f.next.DueMS = f.due.FirstMS()
	} else if f.hasNext {
		f.next.DueMS = f.rows[0].DueMS
	}
}

// find returns the index of key among the rows, or the index at which to insert it.
func (f *flow) find(key []byte) (at int, ok bool) {
	if n := len(f.rows); n > 0 && bytes.Compare(f.rows[n-1].Key, key) < 0 {
		return n, false
	}
	return slices.BinarySearchFunc(f.rows, key, func(r scannedRow, key []byte) int { return bytes.Compare(r.Key, key) })
}

// oldestMS returns the earliest time from which the age of an execution in memory counts, if that is before limitMS. Otherwise it
// returns limitMS.
func (f *flow) oldestMS(limitMS int64) int64 {
	// Only steps and unblocked jobs can have an older row behind them, so this usually reads one.
	for i := 0; i < len(f.rows) && f.rows[i].DueMS < limitMS; i++ {
		limitMS = min(limitMS, max(f.rows[i].DueMS, f.rows[i].UnblockedMS))
	}
	if f.due.Len() > 0 {
		return f.due.OldestMS(limitMS)
	}
	return limitMS
}

func (f *flow) Oldest() *fair.Position { return &f.next }

// newFlow adds a flow that is assumed to have no rows in storage. The caller must update it.
func (lvl *Level) newFlow(tenant, prefix string) *flow {
	t := lvl.tenants[tenant]
	if t == nil {
		t = lvl.newTenant(prefix[len(lvl.prefix):][:len(tenant)]) // the argument may share memory with a row
	}
	t.flows++
	key := prefix[len(lvl.prefix)+len(tenant)+1 : len(prefix)-1]
	f := &flow{
		prefix: prefix, tenant: t, name: key, due: lvl.sq.shard.timers.Flow(prefix),
		next: fair.Position{Flow: prefix}, Slot: fair.NewSlot(t.Account.Child(key, 1)),
	}
	lvl.flows[prefix] = f
	lvl.ix.budget.used++
	lvl.ix.budget.flows++
	return f
}

// evict drops the flow's keys from index n onward, to be reloaded later. It also records them for any load in progress,
// because that load may have started before they became ready and the flow may be removed before it ends.
func (lvl *Level) evict(f *flow, n int) {
	if n < len(f.rows) {
		for _, row := range f.rows[n:] {
			lvl.load.noteSkipped(entry{row, len(f.prefix), f.tenant.name})
		}
		lvl.countRows(n - len(f.rows))
		f.from = f.rows[n].Key
		clear(f.rows[n:])
		f.rows = f.rows[:n]
		f.more, f.changed = !lvl.ix.cfg.LosesKeys, true
	}
}

// invalidateFrom evicts the keys of e's flow from e onward and marks that range for reloading, whether or not storage
// has rows there.
func (lvl *Level) invalidateFrom(e entry) {
	lvl.load.noteSkipped(e)
	f := lvl.flows[string(e.flow())]
	if f == nil {
		prefix := string(e.flow())
		if lvl.mayContain(e.tenant, prefix) || lvl.skipIfPaused(e.tenant) {
			return
		}
		f = lvl.newFlow(e.tenant, prefix)
	}
	if f.more && bytes.Compare(f.from, e.Key) <= 0 {
		return
	}
	at, _ := f.find(e.Key)
	lvl.evict(f, at)
	f.more, f.from, f.changed = true, e.Key, true
	lvl.updateFlow(f)
}

// updateFlow must be called after a flow's keys, bounds or first timer change. It repositions, throttles or removes the flow, and
// then updates its tenant.
func (lvl *Level) updateFlow(f *flow) {
	budget := &lvl.ix.budget
	f.findNext()
	if !f.hasNext && (!f.more || budget.full()) || budget.flowYields(lvl, f) {
		lvl.removeFlow(f)
		lvl.updateTenant(f.tenant)
		return
	}
	if f.isTimerNext {
		lvl.sq.largest = max(lvl.sq.largest, f.due.Largest())
	}
	f.tenant.offers.Update(f, !f.hasNext || lvl.ix.Limiter.throttlesFlow(lvl, f))
	lvl.lowFlows.set(f, &f.low, f.more && len(f.rows) <= budget.keyLimit(f)/2 && !budget.hasKeysForQuota(f))
	lvl.updateTenant(f.tenant)
}

// removeFlow removes a flow from memory. If it has work, a later scan of the unloaded flows finds it again. The caller
// must update its tenant.
func (lvl *Level) removeFlow(f *flow) {
	f.tenant.offers.Update(f, true)
	lvl.evict(f, 0)
	if f.more || f.due.Len() > 0 && !lvl.ix.cfg.LosesKeys {
		f.tenant.unloaded.add(f.prefix, lvl.isLoading())
	}
	lvl.lowFlows.set(f, &f.low, false)
	delete(lvl.flows, f.prefix)
	delete(lvl.sq.shard.throttled.flows, f)
	f.Account.Unref()
	f.tenant.flows--
	lvl.ix.budget.used--
	lvl.ix.budget.flows--
	lvl.ix.Loader.memoryFreed()
}
