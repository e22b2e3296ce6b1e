package ready

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch/fair"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
)

const (
	priorities = fair.Ranks
	// allRanks is the mask of all levels.
	allRanks = 1<<priorities - 1
)

func rankOf(priority uint32) int { return priorities - 1 - int(min(priority, priorities-1)) }
func priorityOf(rank int) uint32 { return uint32(priorities - 1 - rank) }

// Level holds the ready executions and due jobs of one queue and priority in one shard.
//
// No stored row may be lost track of. Each one is a key in memory or in a claim in flight, is at or after the from of a
// flow that has more set, belongs to a flow or tenant in an unloaded range, or belongs to a paused tenant. The same goes for due
// timers, all of which count as being in memory if their flow is.
type Level struct {
	ix     *Index
	sq     *shardQueue
	rank   int
	prefix string
	// flows is indexed by key prefix and tenants by name. offers is a heap of the tenants that offer work.
	flows   map[string]*flow
	tenants map[string]*tenantFlows
	offers  fair.Heap[*tenantFlows]
	// unloaded is the range of tenants that may have work but are not in memory.
	unloaded unloaded
	// hasPausedRows means that work of a paused tenant has been skipped since the last reset.
	hasPausedRows bool
	// lowFlows and lowTenants hold those that need a load.
	lowFlows   lowSet[*flow]
	lowTenants lowSet[*tenantFlows]
	// queued means that the level is waiting for the loader. load is the load in progress, or nil.
	queued bool
	load   *Load

	// rows counts the keys in memory, dueJobs the due timers of all flows, and inflight the picks of claims in flight. executions is the
	// sum of the first two, less the timers among the picks. depth counts all ready executions and due jobs, and is exact once all of
	// them are in memory.
	rows, dueJobs, inflight, executions int
	depth                               int64
}

// lowSet is a set of flows or tenants. The zero value is empty.
type lowSet[T comparable] map[T]struct{}

// set adds or removes e, whose flag isLow says whether it is in the set.
func (s *lowSet[T]) set(e T, isLow *bool, low bool) {
	switch {
	case low == *isLow:
	case !low:
		delete(*s, e)
	case *s == nil:
		*s = lowSet[T]{e: {}}
	default:
		(*s)[e] = struct{}{}
	}
	*isLow = low
}

// entry is a row together with its tenant and flow. The flow is identified by the first prefix bytes of the key.
type entry struct {
	scannedRow
	prefix int
	tenant string
}

func (e *entry) flow() []byte { return e.Key[:e.prefix] }

func entryOf(ref *result.ReadyRef) entry { return entry{scannedRowOf(ref), prefixLen(ref), ref.Tenant} }

// Shard returns the id of the level's shard.
func (lvl *Level) Shard() uint32 { return lvl.sq.shard.id }

// HasAllTenants reports whether every tenant with work is in memory.
func (lvl *Level) HasAllTenants() bool { return !lvl.unloaded.some }

func (lvl *Level) isLoading() bool { return lvl.load != nil }

// insert adds a key to memory, or leaves it for a later load to find. Inserting a
// key that is already present does nothing.
func (lvl *Level) insert(e entry) {
	if lvl.skipIfPaused(e.tenant) {
		return
	}
	f := lvl.flows[string(e.flow())]
	if f == nil {
		f = lvl.admitFlow(e.tenant, string(e.flow()))
	}
	if f == nil || f.more && bytes.Compare(e.Key, f.from) >= 0 {
		lvl.load.noteSkipped(e)
		return
	}
	at, found := f.find(e.Key)
	if found {
		return
	}
	f.rows = slices.Insert(f.rows, at, e.scannedRow)
	lvl.sq.largest = max(lvl.sq.largest, e.LeaseBytes)
	lvl.countRows(1)
	if budget := &lvl.ix.budget; len(f.rows) > budget.keyLimit(f) || budget.crowded() {
		lvl.evict(f, len(f.rows)-1)
	}
	lvl.updateFlow(f)
}

// admitFlow adds a flow that is not in memory and has gained work. It returns nil if it leaves that to a load, because the flow may have
// other rows or there is no memory for it.
func (lvl *Level) admitFlow(tenant, prefix string) *flow {
	switch {
	case lvl.mayContain(tenant, prefix):
		return nil
	case lvl.sq.paused || !lvl.ix.Loader.makeRoom(lvl, tenant):
		lvl.markUnloaded(tenant, prefix)
		return nil
	}
	return lvl.newFlow(tenant, prefix)
}

// remove drops a key from memory, and from the results of a load in progress. prefix is the length of its flow's prefix.
func (lvl *Level) remove(key []byte, prefix int) {
	lvl.load.noteRemoved(key)
	f := lvl.flows[string(key[:prefix])]
	if f == nil {
		return
	}
	if at, ok := f.find(key); ok {
		f.rows = slices.Delete(f.rows, at, at+1)
		lvl.countRows(-1)
		lvl.updateFlow(f)
		lvl.dropIfEmpty()
	}
}

// skipIfPaused reports whether the tenant is paused. If so, the caller must skip its work, and the level is kept until it is resumed.
func (lvl *Level) skipIfPaused(tenant string) bool {
	isPaused := lvl.sq.shard.settings.pausedTenants[tenant]
	lvl.hasPausedRows = lvl.hasPausedRows || isPaused
	return isPaused
}

// countRows adds n, which may be negative, to the counts of keys in memory.
func (lvl *Level) countRows(n int) {
	lvl.ix.budget.used += n
	lvl.rows += n
	lvl.countExecutions(n)
	if n < 0 {
		lvl.ix.Loader.memoryFreed()
	}
}

func (lvl *Level) countExecutions(n int) {
	lvl.executions += n
	lvl.sq.queue.heads += n
	if n > 0 {
		lvl.sq.queue.workers.WorkArrived()
	}
}

// dropIfEmpty deletes the level if nothing is left of it, and its shardQueue if that was the last level.
func (lvl *Level) dropIfEmpty() {
	sq := lvl.sq
	if lvl.unloaded.some || len(lvl.tenants)+lvl.dueJobs+lvl.inflight > 0 || lvl.isLoading() || lvl.queued || lvl.hasPausedRows {
		return
	}
	if sq.levels[lvl.rank] != lvl || sq.shard.dropped {
		return
	}
	sq.levels[lvl.rank] = nil
	lvl.ix.budget.levels--
	if sq.levels == [priorities]*Level{} {
		delete(sq.shard.queues, sq.queue.name)
		if len(sq.shard.queues) == 0 {
			sq.shard.timers.Tally(func(*timers.Flow, int) {})
			sq.shard.waiting = Backlog{} // discard any drift in the tally
			sq.shard.undercounted, sq.shard.recent = false, recentRows{}
		}
		lvl.ix.Release(sq.queue)
	}
}

// reset evicts the whole level and schedules it to be reloaded.
func (lvl *Level) reset() {
	lvl.clear()
	if !lvl.ix.cfg.LosesKeys {
		lvl.unloaded.add(lvl.prefix, lvl.isLoading())
	}
	if lvl.isLoading() {
		lvl.load.isObsolete = true
	}
	lvl.hasPausedRows = false
	lvl.sq.setMask(lvl.sq.has &^ (1 << lvl.rank))
	lvl.ix.Loader.schedule(lvl)
}

// clear drops all of a level's tenants, flows and keys from memory.
func (lvl *Level) clear() {
	budget := &lvl.ix.budget
	budget.used -= len(lvl.flows) + len(lvl.tenants)
	budget.flows -= len(lvl.flows)
	budget.tenants -= len(lvl.tenants)
	lvl.countRows(-lvl.rows)
	lvl.ix.Loader.memoryFreed()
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
	lvl.flows, lvl.tenants, lvl.lowFlows, lvl.lowTenants = map[string]*flow{}, map[string]*tenantFlows{}, nil, nil
}
