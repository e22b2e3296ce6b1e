package ready

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/fair"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/tally"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
)

const (
	priorities = fair.Ranks
	// allRanks is the mask of all levels.
	allRanks = 1<<priorities - 1
)

// missedLimit bounds the number of newly ready executions that are buffered during a load. Tests lower it.
var missedLimit = 8192

// Level holds the ready executions of one queue and priority in one shard.
//
// No stored row may be lost track of. Each one is a key in memory or in a claim in flight, is at or after the from of a
// flow that has more set, belongs to a flow or tenant in an unloaded range, or belongs to a paused tenant.
type Level struct {
	sq     *shardQueue
	rank   int
	prefix []byte
	// flows is indexed by key prefix and tenants by name. offers is a heap of the tenants that offer work.
	flows   map[string]*flow
	tenants map[string]*tenantFlows
	offers  fair.Heap[*tenantFlows]
	// unloaded is the range of tenants that may have rows but are not in memory.
	unloaded unloaded
	// hasPausedRows means that rows of a paused tenant have been skipped since the last reset.
	hasPausedRows bool
	// low counts the flows and tenants that need a load.
	low int
	// queued means that the level is waiting for the loader, and loading that it is being read. resets counts the calls
	// to resetLevel.
	queued  bool
	loading bool
	resets  int
	// missed buffers the keys that were skipped or evicted during the current load.
	missed missed[entry]
	// gone holds the keys that were removed during the current load, so that the load does not add them back.
	gone map[string]bool

	// items counts the keys in memory, and inflight those in claims in flight. depth counts all ready executions, and
	// is exact once all of them are in memory.
	items, inflight int
	depth           int64
}

// item is a ready key in memory, with its nominal time in Unix milliseconds.
type item struct {
	fair.Position
	// leaseBytes is an upper bound on the size of its lease.
	leaseBytes int
	// unblockedMS is fsm.ReadyRef.UnblockedMS.
	unblockedMS int64
	// timer is set if the job was in the due set when it entered memory. In a pick, it is set if the command names the timer.
	timer *timers.Timer
}

// dueMS returns the time from which the item's age counts. The order of items depends only on their nominal times.
func (i *item) dueMS() int64 { return max(i.NominalMS, i.unblockedMS) }

// entry is an item together with its tenant and flow. The flow is identified by the first prefix bytes of the key.
type entry struct {
	item
	prefix int
	tenant string
}

func (e *entry) flow() []byte { return e.Key[:e.prefix] }

func entryOf(ref *fsm.ReadyRef) entry {
	return entry{item{fair.Position{Key: ref.Key, NominalMS: ref.NominalMS}, ref.LeaseBytes, ref.UnblockedMS, nil}, flowLen(ref), ref.Tenant}
}

// missed buffers up to missedLimit executions that became ready during a load.
type missed[T any] struct {
	list []T
	// over means that the buffer overflowed, so the load cannot be assumed to be complete.
	over bool
}

func (m *missed[T]) add(v T) {
	if len(m.list) == missedLimit {
		m.over = true
		return
	}
	m.list = append(m.list, v)
}

// Add records an execution that became ready.
func (ix *Index) Add(sh *Shard, ref fsm.ReadyRef) {
	if !sh.discovered {
		sh.missed.add(ref)
		return
	}
	lvl := ix.levelFor(sh, ref.Queue, ref.Priority)
	if !sh.leavesToCensus(ref.Key, true) {
		lvl.count(ref.Tenant, ref.FairnessKey, 1)
	}
	ix.insert(lvl, entryOf(&ref))
}

// Remove removes an execution that stopped being ready other than by one of this dispatcher's claims.
func (ix *Index) Remove(sh *Shard, key []byte) {
	ref, err := fsm.DecodeReady(key)
	if err != nil {
		ix.cfg.Logger.Error("effects hold a malformed ready key", "shard", sh.id, "err", err)
		return
	}
	isCounted := !sh.leavesToCensus(key, false)
	if lvl := sh.levelOf(&ref); lvl != nil {
		if isCounted {
			lvl.count(ref.Tenant, ref.FairnessKey, -1)
		}
		ix.remove(lvl, &ref)
	}
}

// remove drops a key from memory, and from the results of a load in progress.
func (ix *Index) remove(lvl *Level, ref *fsm.ReadyRef) {
	key := ref.Key
	lvl.noteRemoved(key)
	f := lvl.flows[string(key[:flowLen(ref)])]
	if f == nil {
		return
	}
	if at, ok := f.find(key); ok {
		f.items = slices.Delete(f.items, at, at+1)
		ix.countKeys(lvl, -1)
		ix.updateFlow(lvl, f)
		ix.dropIfEmpty(lvl)
	}
}

// levelOf returns the level of ref, or nil.
func (sh *Shard) levelOf(ref *fsm.ReadyRef) *Level {
	if sq := sh.queues[ref.Queue]; sq != nil {
		return sq.levels[rankOf(ref.Priority)]
	}
	return nil
}

// levelFor returns the shard's level for a queue and priority, creating it if necessary.
func (ix *Index) levelFor(sh *Shard, name string, priority uint32) *Level {
	sq := sh.queues[name]
	if sq == nil {
		sq = &shardQueue{shard: sh, queue: ix.Acquire(name), offeredAt: -1, paused: sh.settings.pausedQueues[name]}
		sh.queues[name] = sq
	}
	rank := rankOf(priority)
	if sq.levels[rank] == nil {
		prefix := fsm.ReadyPriorityPrefix(name, priority)
		sq.levels[rank] = &Level{sq: sq, rank: rank, prefix: prefix, flows: map[string]*flow{}, tenants: map[string]*tenantFlows{}}
		ix.budget.levels++
	}
	return sq.levels[rank]
}

// flow returns the flow of a fairness key at the given rank, or nil if it is not in memory.
func (sq *shardQueue) flow(rank int, tenant, key string) *flow {
	if sq.levels[rank] == nil {
		return nil
	}
	return sq.levels[rank].flows[string(fsm.ReadyStreamPrefix(sq.queue.name, uint32(priorities-1-rank), tenant, key))]
}

func rankOf(priority uint32) int { return priorities - 1 - int(min(priority, priorities-1)) }

// flowLen is the length of a ready key's flow prefix: kind, queue, priority, tenant, fairness key.
func flowLen(ref *fsm.ReadyRef) int {
	return 1 + len(ref.Queue) + 1 + 1 + len(ref.Tenant) + 1 + len(ref.FairnessKey) + 1
}

// insert adds a key to memory, or leaves it for a later load to find. Inserting a
// key that is already present does nothing.
func (ix *Index) insert(lvl *Level, e entry) {
	if lvl.skipIfPaused(e.tenant) {
		return
	}
	f := lvl.flows[string(e.flow())]
	if f == nil {
		if lvl.mayContain(e.tenant, e.flow()) {
			lvl.noteSkipped(e)
			return
		}
		if lvl.sq.paused || !ix.admits(lvl, e.tenant) {
			ix.markUnloaded(lvl, e.tenant, e.flow())
			lvl.noteSkipped(e)
			return
		}
		f = ix.newFlow(lvl, e.tenant, string(e.flow()))
	}
	if f.more && bytes.Compare(e.Key, f.from) >= 0 {
		lvl.noteSkipped(e)
		return
	}
	at, found := f.find(e.Key)
	if found {
		return
	}
	f.items = slices.Insert(f.items, at, e.item)
	lvl.sq.largest = max(lvl.sq.largest, e.leaseBytes)
	ix.countKeys(lvl, 1)
	if len(f.items) > ix.budget.keyLimit(f) || ix.budget.crowded() {
		ix.evict(lvl, f, len(f.items)-1)
	}
	ix.updateFlow(lvl, f)
}

// skipIfPaused reports whether the tenant is paused. If so, the caller must skip its rows, and the level is kept until they are resumed.
func (lvl *Level) skipIfPaused(tenant string) bool {
	isPaused := lvl.sq.shard.settings.pausedTenants[tenant]
	lvl.hasPausedRows = lvl.hasPausedRows || isPaused
	return isPaused
}

// noteSkipped buffers a key that is not kept in memory, because a load in progress may already have passed it.
func (lvl *Level) noteSkipped(e entry) {
	if lvl.loading {
		delete(lvl.gone, string(e.Key))
		lvl.missed.add(e)
	}
}

// noteRemoved tells a load in progress that a key's row has been deleted.
func (lvl *Level) noteRemoved(key []byte) {
	if lvl.loading {
		lvl.gone[string(key)] = true
	}
}

// countKeys adds n, which may be negative, to the counts of keys in memory.
func (ix *Index) countKeys(lvl *Level, n int) {
	ix.budget.used += n
	lvl.items += n
	lvl.sq.queue.heads += n
	if n > 0 {
		lvl.sq.queue.workers.WorkArrived()
	}
	if n < 0 {
		ix.memoryFreed()
	}
}

// memoryFreed wakes the loader if it may have been waiting for memory.
func (ix *Index) memoryFreed() {
	if ix.HasLoads() {
		ix.cfg.WakeLoader()
	}
}

// dropIfEmpty deletes the level if nothing is left of it, and its shardQueue if that was the last level.
func (ix *Index) dropIfEmpty(lvl *Level) {
	sq := lvl.sq
	if lvl.unloaded.some || len(lvl.tenants) > 0 || lvl.inflight > 0 || lvl.loading || lvl.queued || lvl.hasPausedRows {
		return
	}
	if sq.levels[lvl.rank] != lvl || sq.shard.dropped {
		return
	}
	sq.levels[lvl.rank] = nil
	ix.budget.levels--
	if sq.levels == [priorities]*Level{} {
		delete(sq.shard.queues, sq.queue.name)
		if len(sq.shard.queues) == 0 {
			sq.shard.waiting, sq.shard.undercounted = tally.Backlog{}, false // discard any drift in the tally
			sq.shard.recent = recentRows{}
		}
		ix.Release(sq.queue)
	}
}

// resetLevel evicts the whole level and schedules it to be reloaded.
func (ix *Index) resetLevel(lvl *Level) {
	ix.clearLevel(lvl)
	if !ix.cfg.LosesKeys {
		lvl.unloaded.add(lvl.prefix, lvl.loading)
	}
	lvl.resets++
	lvl.hasPausedRows = false
	ix.setMask(lvl.sq, lvl.sq.has&^(1<<lvl.rank))
	ix.scheduleLoad(lvl)
}
