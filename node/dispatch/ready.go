package dispatch

import (
	"bytes"
	"log/slog"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
)

const (
	priorities = 10
	// allRanks is the mask of all levels.
	allRanks = 1<<priorities - 1
)

// missedLimit bounds the number of newly ready executions that are buffered during a load. Tests lower it.
var missedLimit = 8192

// readyIndex caches the keys of the ready executions that are next in line, in a tree of shard, queue, level, tenant and
// flow. Applied entries and the loader add keys, and the planner takes them. After each change the index updates the
// fair-queueing heaps, withdraws what the limiter throttles, and schedules a load if it is running low. Guarded by
// Dispatcher.mu.
type readyIndex struct {
	cfg         *Config
	log         *slog.Logger
	counts      *Counters
	wakePlanner chan struct{}
	wakeLoader  chan struct{}
	shards      *shardSet
	queues      *queueTable
	fair        *fairQueue
	limiter     *limiter
	budget      *memoryBudget
	interest    *interestTable

	// toLoad lists the levels that wait for the loader, in order of arrival.
	toLoad []*priorityLevel
	// retiredAt is when retire last tried to free memory.
	retiredAt time.Time
	// stalled is set when throttled entries fill a window. movedAt is when such entries were last evicted.
	stalled bool
	movedAt time.Time
}

// shardQueue holds the ready executions of one queue in one shard. Guarded by Dispatcher.mu.
type shardQueue struct {
	shard *shard
	queue *queue
	// levels is indexed by rank: levels[0] is priority 9.
	levels [priorities]*priorityLevel
	// mask has a bit for each rank that offers work. It equals has, or is 0 while the queue's limit throttles it.
	mask uint16
	// has has a bit for each rank with work, ignoring the queue's limit.
	has uint16
	// offeredAt is the index in queue.offers, or -1.
	offeredAt int
	// paused means that the queue is paused, so no keys are kept in memory or offered.
	paused bool
	// largest is the largest leaseBytes of the items that have been in memory since the shard's queue was last empty.
	largest int
}

// priorityLevel holds the ready executions of one queue and priority in one shard.
//
// No stored row may be lost track of. Each one is a key in memory or in a claim in flight, is at or after the from of a
// flow that has more set, belongs to a flow or tenant in an unloaded range, or belongs to a paused tenant.
type priorityLevel struct {
	sq     *shardQueue
	rank   int
	prefix []byte
	// flows is indexed by key prefix and tenants by name. offers is a heap of the tenants that offer work.
	flows   map[string]*flow
	tenants map[string]*tenantFlows
	offers  fairHeap[*tenantFlows]
	// unloaded is the range of tenants that may have rows but are not in memory.
	unloaded unloaded
	// low counts the flows and tenants that need a load.
	low int
	// queued means that the level is waiting for the loader, and loading that it is being read. resets counts the calls
	// to resetLevel.
	queued  bool
	loading bool
	resets  int
	// missed buffers the keys that were skipped or evicted during the current load.
	missed missedEntries
	// gone holds the keys that were removed during the current load, so that the load does not add them back.
	gone map[string]bool

	// items counts the keys in memory, and inflight those in claims in flight. depth counts all ready executions, and
	// is exact once all of them are in memory.
	items, inflight int
	depth           int64
}

// item is a ready key in memory, with its nominal time in Unix milliseconds.
type item struct {
	key     []byte
	nominal int64
	// leaseBytes is an upper bound on the size of its lease.
	leaseBytes int
	// unblockedMS is fsm.ReadyRef.UnblockedMS.
	unblockedMS int64
	// timer is set if the job was in the due set when it entered memory. In a pick, it is set if the command names the timer.
	timer *timers.Timer
}

// dueMS returns the time from which the item's age counts. The order of items depends only on their nominal times.
func (i *item) dueMS() int64 { return max(i.nominal, i.unblockedMS) }

// entry is an item together with its tenant and flow. The flow is identified by the first prefix bytes of the key.
type entry struct {
	item
	prefix int
	tenant string
}

func (e *entry) flow() []byte { return e.key[:e.prefix] }

func entryOf(ref *fsm.ReadyRef) entry {
	return entry{item{ref.Key, ref.NominalMS, ref.LeaseBytes, ref.UnblockedMS, nil}, flowLen(ref), ref.Tenant}
}

// missed buffers up to missedLimit executions that became ready during a load.
type missed[T any] struct {
	list []T
	// over means that the buffer overflowed, so the load cannot be assumed to be complete.
	over bool
}

type missedEntries = missed[entry]

func (m *missed[T]) add(v T) {
	if len(m.list) == missedLimit {
		m.over = true
		return
	}
	m.list = append(m.list, v)
}

// readyAdded records an execution that became ready. The caller must hold the lock.
func (ix *readyIndex) readyAdded(sh *shard, ref fsm.ReadyRef) {
	if !sh.discovered {
		sh.missed.add(ref)
		return
	}
	lvl := ix.levelFor(sh, ref.Queue, ref.Priority)
	sh.countReady(&ref, 1)
	ix.insert(lvl, entryOf(&ref))
}

// readyRemoved removes an execution that stopped being ready other than by one of this dispatcher's claims. The caller must hold the lock.
func (ix *readyIndex) readyRemoved(sh *shard, key []byte) {
	ref, err := fsm.DecodeReady(key)
	if err != nil {
		ix.log.Error("effects hold a malformed ready key", "shard", sh.id, "err", err)
		return
	}
	sh.countReady(&ref, -1)
	ix.remove(sh, &ref)
}

// remove drops a key from memory, and from the results of a load in progress. The caller must hold the lock.
func (ix *readyIndex) remove(sh *shard, ref *fsm.ReadyRef) {
	sq, key := sh.queues[ref.Queue], ref.Key
	if sq == nil {
		return
	}
	lvl := sq.levels[rankOf(ref.Priority)]
	if lvl == nil {
		return
	}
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

// levelFor returns the shard's level for a queue and priority, creating it if necessary. The caller must hold the lock.
func (ix *readyIndex) levelFor(sh *shard, name string, priority uint32) *priorityLevel {
	sq := sh.queues[name]
	if sq == nil {
		sq = &shardQueue{shard: sh, queue: ix.queues.acquire(name), offeredAt: -1, paused: sh.settings.pausedQueues[name]}
		sh.queues[name] = sq
	}
	rank := rankOf(priority)
	if sq.levels[rank] == nil {
		prefix := fsm.ReadyPriorityPrefix(name, priority)
		sq.levels[rank] = &priorityLevel{sq: sq, rank: rank, prefix: prefix, flows: map[string]*flow{}, tenants: map[string]*tenantFlows{}}
		ix.budget.levels++
	}
	return sq.levels[rank]
}

// flow returns the flow of a fairness key at the given rank, or nil if it is not in memory. The caller must hold the lock.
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
// key that is already present does nothing. The caller must hold the lock.
func (ix *readyIndex) insert(lvl *priorityLevel, e entry) {
	if lvl.tenantPaused(e.tenant) {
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
	if f.more && bytes.Compare(e.key, f.from) >= 0 {
		lvl.noteSkipped(e)
		return
	}
	at, found := f.find(e.key)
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

// tenantPaused reports whether the tenant is paused. The caller must hold the lock.
func (lvl *priorityLevel) tenantPaused(tenant string) bool {
	return lvl.sq.shard.settings.pausedTenants[tenant]
}

// noteSkipped buffers a key that is not kept in memory, because a load in progress may already have passed it. The caller must hold the lock.
func (lvl *priorityLevel) noteSkipped(e entry) {
	if lvl.loading {
		delete(lvl.gone, string(e.key))
		lvl.missed.add(e)
	}
}

// noteRemoved tells a load in progress that a key's row has been deleted. The caller must hold the lock.
func (lvl *priorityLevel) noteRemoved(key []byte) {
	if lvl.loading {
		lvl.gone[string(key)] = true
	}
}

// countKeys adds n, which may be negative, to the counts of keys in memory. The caller must hold the lock.
func (ix *readyIndex) countKeys(lvl *priorityLevel, n int) {
	ix.budget.used += n
	lvl.items += n
	lvl.sq.queue.heads += n
	if n > 0 {
		ix.interest.markChanged(lvl.sq.queue)
	}
	if n < 0 {
		ix.memoryFreed()
	}
}

// memoryFreed wakes the loader if it may have been waiting for memory. The caller must hold the lock.
func (ix *readyIndex) memoryFreed() {
	if len(ix.toLoad) > 0 && !ix.budget.full() {
		signal(ix.wakeLoader)
	}
}

// dropIfEmpty deletes the level if nothing is left of it, and its shardQueue if that was the last level. The caller must hold the lock.
func (ix *readyIndex) dropIfEmpty(lvl *priorityLevel) {
	sq := lvl.sq
	if lvl.unloaded.some || len(lvl.tenants) > 0 || lvl.inflight > 0 || lvl.loading || lvl.queued || len(sq.shard.settings.pausedTenants) > 0 {
		return
	}
	if sq.levels[lvl.rank] != lvl || sq.shard.dropped {
		return
	}
	sq.levels[lvl.rank] = nil
	ix.budget.levels--
	if sq.levels == [priorities]*priorityLevel{} {
		delete(sq.shard.queues, sq.queue.name)
		if len(sq.shard.queues) == 0 {
			sq.shard.waiting, sq.shard.undercounted = readyTally{}, false // discard any drift in the tally
		}
		ix.queues.unref(sq.queue, 1)
	}
}

// empty reports whether the level is known to have nothing to offer, in memory or in storage. The caller must hold the lock.
func (lvl *priorityLevel) empty() bool { return lvl.items == 0 && lvl.low == 0 && !lvl.unloaded.some }

// empty reports whether all levels are empty. The caller must hold the lock.
func (sq *shardQueue) empty() bool {
	for _, lvl := range sq.levels {
		if lvl != nil && !lvl.empty() {
			return false
		}
	}
	return true
}

// takeFirst picks the next key in fair order and removes it from memory. The level must offer work. The key may come
// from another level of the same shardQueue; see class_priority.go. The caller must hold the lock.
func (ix *readyIndex) takeFirst(lvl *priorityLevel) taken {
	lvl, f := ix.fair.nextFlow(lvl)
	f.taken++
	f.tenant.taken++
	t := takenKey(lvl, f)
	if sh := lvl.sq.shard; t.timer != nil && sh.picksTimers() {
		t.timer = sh.timers.Pick(t.timer)
	} else {
		t.timer = nil
	}
	f.items = f.items[1:]
	ix.countKeys(lvl, -1)
	lvl.inflight++
	lvl.sq.shard.pick(&t)
	ix.updateFlow(lvl, f)
	if t.counted {
		ix.throttleOtherLevels(&t)
		if ix.limiter.countPick(lvl.sq, t.tenant) {
			ix.updateRated(lvl.sq.shard, t.tenant)
		}
	}
	return t
}

// taken is a key that has been picked for a claim in flight.
type taken struct {
	level *priorityLevel
	entry
	// counted means that the key is included in limits.picked.
	counted bool
}

// isRemoved reports whether the pick names a timer whose removal has already been recorded.
func (t *taken) isRemoved() bool { return t.timer != nil && t.timer.IsRemoved() }

func takenKey(lvl *priorityLevel, f *flow) taken {
	return taken{level: lvl, entry: entry{f.items[0], len(f.prefix), f.tenant.name}}
}
