package dispatch

import (
	"bytes"
	"log/slog"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
)

const (
	priorities = 10
	// allRanks is the mask of all bands.
	allRanks = 1<<priorities - 1
)

// missedLimit bounds what is remembered of what became ready during a load. Tests lower it.
var missedLimit = 8192

// readyIndex caches the keys of the ready executions that are next in line, in a tree of shard, queue, band, tenant and
// stream. Applied entries and the loader add keys, and the planner takes them. After each change the index updates the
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

	// toLoad lists the bands that wait for the loader, in order of arrival.
	toLoad []*band
	// retiredAt is when retire last tried to free memory.
	retiredAt time.Time
	// stalled is set when throttled entries fill a window. movedAt is when such entries were last evicted.
	stalled bool
	movedAt time.Time
}

// shardQueue is a queue's ready executions in one shard. Guarded by Dispatcher.mu.
type shardQueue struct {
	shard *shard
	queue *queue
	// bands by urgency: band 0 is priority 9.
	bands [priorities]*band
	// mask has a bit for each band that has something to offer.
	mask uint16
	// has are those that have something, whether or not a limit holds it back.
	has uint16
	// offeredAt is its place in queue.offers, -1 if it is not there.
	offeredAt int
	// paused: nothing is held and nothing is offered.
	paused bool
	// largest is the largest leaseBytes of the items that have been in memory since the shard's queue was last empty.
	largest int
}

// band is a shard's ready executions of one queue and priority. Each of its rows is either a key in memory, or belongs to a stream with more at
// or behind its from, or is of a stream or of a tenant that is not known and may be unseen, or its tenant is paused.
type band struct {
	sq     *shardQueue
	rank   int
	prefix []byte
	// streams by prefix, tenants by name; offers is a heap of the tenants with a key.
	streams map[string]*stream
	tenants map[string]*tenantStreams
	offers  turnHeap[*tenantStreams]
	// unseen are tenants.
	unseen unseen
	// low counts streams and tenants that want a load.
	low int
	// queued: it waits for the loader. loading: it is being read.
	queued  bool
	loading bool
	resets  int
	// missed is what became ready while the band was being read and is not in memory.
	missed missedEntries
	// gone are keys that left while the band was being read, so that what was read of them is not taken in.
	gone map[string]bool

	// items and inflight count keys in memory and in claims under way; depth is all that is ready, exact once nothing
	// is left in rows only.
	items, inflight int
	depth           int64
	// uncounted: takeover has not counted the rows yet, and who has them.
	uncounted bool
}

type item struct {
	key     []byte
	nominal int64
	// leaseBytes is an upper bound on the size of its lease.
	leaseBytes int
}

// entry is an item with what is needed to find its stream: the first prefix bytes of its key.
type entry struct {
	item
	prefix int
	tenant string
}

func (e *entry) stream() []byte { return e.key[:e.prefix] }

func entryOf(ref *fsm.ReadyRef) entry {
	return entry{item{ref.Key, ref.NominalMS, ref.LeaseBytes}, streamLen(ref), ref.Tenant}
}

// missed remembers what became ready during a load, up to a bound.
type missed[T any] struct {
	list []T
	// over: the bound was reached; what the load concluded about completeness does not hold.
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

// readyAdded takes in an execution that became ready, and says whether its key came into memory. Locked.
func (ix *readyIndex) readyAdded(sh *shard, ref fsm.ReadyRef) bool {
	if !sh.discovered {
		sh.missed.add(ref)
		return false
	}
	b := ix.band(sh, ref.Queue, ref.Priority)
	b.depth++
	b.waits(&ref, 1)
	return ix.insert(b, entryOf(&ref))
}

// readyRemoved takes out one that went otherwise than through our claims. Locked.
func (ix *readyIndex) readyRemoved(sh *shard, key []byte) {
	ref, err := fsm.DecodeReady(key)
	if err != nil {
		ix.log.Error("effects hold a malformed ready key", "shard", sh.id, "err", err)
		return
	}
	sq := sh.queues[ref.Queue]
	if sq == nil {
		return
	}
	b := sq.bands[rankOf(ref.Priority)]
	if b == nil {
		return
	}
	b.depth = max(0, b.depth-1)
	b.waits(&ref, -1)
	b.went(key)
	s := b.streams[string(key[:streamLen(&ref)])]
	if s == nil {
		return
	}
	if at, ok := s.find(key); ok {
		s.items = slices.Delete(s.items, at, at+1)
		ix.account(b, -1)
		ix.settleStream(b, s)
		ix.settleBand(b)
	}
}

// band returns a shard's band of a queue and priority, made if need be. Locked.
func (ix *readyIndex) band(sh *shard, name string, priority uint32) *band {
	sq := sh.queues[name]
	if sq == nil {
		sq = &shardQueue{shard: sh, queue: ix.queues.refer(name), offeredAt: -1, paused: sh.settings.pausedQueues[name]}
		sh.queues[name] = sq
	}
	rank := rankOf(priority)
	if sq.bands[rank] == nil {
		prefix := fsm.ReadyPriorityPrefix(name, priority)
		sq.bands[rank] = &band{sq: sq, rank: rank, prefix: prefix, streams: map[string]*stream{}, tenants: map[string]*tenantStreams{}}
		ix.budget.bands++
	}
	return sq.bands[rank]
}

// stream is a fairness key's in a band; nil: none is known. Locked.
func (sq *shardQueue) stream(rank int, tenant, key string) *stream {
	if sq.bands[rank] == nil {
		return nil
	}
	return sq.bands[rank].streams[string(fsm.ReadyStreamPrefix(sq.queue.name, uint32(priorities-1-rank), tenant, key))]
}

func rankOf(priority uint32) int { return priorities - 1 - int(min(priority, priorities-1)) }

// streamLen is the length of a ready key's stream prefix: kind, queue, priority, tenant, fairness key.
func streamLen(ref *fsm.ReadyRef) int {
	return 1 + len(ref.Queue) + 1 + 1 + len(ref.Tenant) + 1 + len(ref.FairnessKey) + 1
}

// insert takes a key into memory, or leaves it to be found by a load, and says whether it is new there. It may be called again
// for a key that is there. Locked.
func (ix *readyIndex) insert(b *band, e entry) bool {
	if b.pauses(e.tenant) {
		return false
	}
	s := b.streams[string(e.stream())]
	if s == nil {
		if b.hides(e.tenant, e.stream()) {
			b.leave(e)
			return false
		}
		if b.sq.paused || !ix.admits(b, e.tenant) {
			ix.unsee(b, e.tenant, e.stream())
			b.leave(e)
			return false
		}
		s = ix.newStream(b, e.tenant, string(e.stream()))
	}
	if s.more && bytes.Compare(e.key, s.from) >= 0 {
		b.leave(e)
		return false
	}
	at, found := s.find(e.key)
	if found {
		return false
	}
	s.items = slices.Insert(s.items, at, e.item)
	b.sq.largest = max(b.sq.largest, e.leaseBytes)
	ix.account(b, 1)
	if len(s.items) > ix.budget.streamLimit() || ix.budget.crowded() {
		ix.evict(b, s, len(s.items)-1)
	}
	ix.settleStream(b, s)
	return at < len(s.items)
}

// pauses says whether a tenant's executions are left out. Locked.
func (b *band) pauses(tenant string) bool { return b.sq.shard.settings.pausedTenants[tenant] }

// leave remembers a key that is not taken into memory, for a load that may have passed it already. Locked.
func (b *band) leave(e entry) {
	if b.loading {
		b.missed.add(e)
	}
}

// went notes that a key's row is gone. Locked.
func (b *band) went(key []byte) {
	if b.loading {
		b.gone[string(key)] = true
	}
}

// account adds n keys to the counts. Locked.
func (ix *readyIndex) account(b *band, n int) {
	ix.budget.used += n
	b.items += n
	b.sq.queue.heads += n
	if n > 0 {
		ix.interest.news(b.sq.queue)
	}
	if n < 0 {
		ix.roomMade()
	}
}

// roomMade wakes the loader if it may have waited for that. Locked.
func (ix *readyIndex) roomMade() {
	if len(ix.toLoad) > 0 && !ix.budget.full() {
		signal(ix.wakeLoader)
	}
}

// settleBand drops a band, and its shard's queue, of which nothing is left. Locked.
func (ix *readyIndex) settleBand(b *band) {
	sq := b.sq
	if b.unseen.some || len(b.tenants) > 0 || b.inflight > 0 || b.loading || b.queued || len(sq.shard.settings.pausedTenants) > 0 {
		return
	}
	if sq.bands[b.rank] != b || sq.shard.dropped {
		return
	}
	sq.bands[b.rank] = nil
	ix.budget.bands--
	if sq.bands == [priorities]*band{} {
		delete(sq.shard.queues, sq.queue.name)
		if len(sq.shard.queues) == 0 {
			sq.shard.waiting = tally{} // whatever went past it
		}
		ix.queues.unrefer(sq.queue, 1)
	}
}

// empty says whether neither memory nor rows hold anything to offer, as far as is known. Locked.
func (b *band) empty() bool { return b.items == 0 && b.low == 0 && !b.unseen.some }

// empty says so of all bands. Locked.
func (sq *shardQueue) empty() bool {
	for _, b := range sq.bands {
		if b != nil && !b.empty() {
			return false
		}
	}
	return true
}

// takeFirst removes the key whose turn it is; there must be one. It may be of another band of the shard's queue, see own.go. Locked.
func (ix *readyIndex) takeFirst(b *band) taken {
	b, s := ix.fair.nextStream(b)
	s.taken++
	s.tenant.taken++
	t := takenKey(b, s)
	s.items = s.items[1:]
	ix.account(b, -1)
	b.inflight++
	b.sq.shard.pick(&t)
	ix.settleStream(b, s)
	if t.counted {
		ix.holdElsewhere(&t)
		if ix.limiter.countTurn(b.sq, t.tenant) {
			ix.settleRated(b.sq.shard, t.tenant)
		}
	}
	return t
}

// taken is a key in a claim under way.
type taken struct {
	band *band
	entry
	// counted among the shard's picked.
	counted bool
}

func takenKey(b *band, s *stream) taken {
	return taken{band: b, entry: entry{s.items[0], len(s.prefix), s.tenant.name}}
}
