package reads

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/staleness"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// maxUncachedCount is the most executions in one state that a shard counts again for every call.
	maxUncachedCount = 500
	// countLifetime is how long a larger count is reused.
	countLifetime = 3 * time.Second
	// countedStates is the number of states that are counted by queue.
	countedStates = query.CountedSuspended + 1
)

// These limits apply to each state in each shard. shard.Budget raises the capped number of executions.
var (
	cappedCount = query.CountLimits{Executions: 5_000, Bytes: 16 << 20, Queues: 1_000}
	exactCount  = query.CountLimits{Executions: math.MaxInt, Bytes: math.MaxInt, Queues: 100_000}
)

// QueueCounts holds the ready, running, retrying, suspended, blocked and dead executions per queue, summed over the shards.
type QueueCounts struct {
	// Until is the last name up to which the ready executions were counted, or empty if they were for all names.
	Until string

	ready   readySums
	byQueue map[string][countedStates]uint64
	// more is set for a state if some shard stopped counting it early.
	more         [countedStates]bool
	moreDeferred bool
	// oldestMS is when the oldest of the counts was taken.
	oldestMS int64
}

// queuePart is one shard's part of QueueCounts.
type queuePart struct {
	ready, deferred []readyCount
	// moreReady means that queues after the last one in ready were not counted.
	moreReady bool
	// moreDeferred means that any queue may have more deferred jobs.
	moreDeferred bool
	states       [countedStates]*shardCount
	// toCache holds the expensive counts that are new.
	toCache map[countKey]*shardCount
}

func (c *QueueCounts) add(p queuePart) {
	c.ready.add(p.ready)
	c.ready.add(p.deferred)
	c.moreDeferred = c.moreDeferred || p.moreDeferred
	if n := len(p.ready); p.moreReady && (c.Until == "" || p.ready[n-1].name < c.Until) {
		c.Until = p.ready[n-1].name
	}
	for state, count := range p.states {
		for queue, n := range count.ByQueue {
			sums := c.byQueue[queue]
			sums[state] += n
			c.byQueue[queue] = sums
		}
		c.more[state], c.oldestMS = c.more[state] || count.More, min(c.oldestMS, count.takenMS)
	}
}

// InUse returns the queues with ready executions or, if allStates is set, with any that were counted. Names may repeat.
func (c *QueueCounts) InUse(allStates bool) []string {
	names := slices.Collect(maps.Keys(c.ready))
	if allStates {
		names = slices.AppendSeq(names, maps.Keys(c.byQueue))
	}
	return names
}

// Incomplete reports whether some deferred, running, retrying, suspended, blocked or dead executions were not counted.
func (c *QueueCounts) Incomplete() bool { return c.moreDeferred || c.more != [countedStates]bool{} }

// Backlog returns the counts of one queue.
func (c *QueueCounts) Backlog(queue string) *carillonv1.QueueBacklog {
	b, n := c.ready.backlog(queue), c.byQueue[queue]
	b.ReadyIsMore = b.ReadyIsMore || c.moreDeferred
	b.Running, b.RunningIsMore = n[query.CountedRunning], c.more[query.CountedRunning]
	b.Retrying, b.RetryingIsMore = n[query.CountedRetrying], c.more[query.CountedRetrying]
	b.Suspended, b.SuspendedIsMore = n[query.CountedSuspended], c.more[query.CountedSuspended]
	due := c.ready[queue].retries // they are counted as ready, and may be sleeps that have ended
	b.Suspended -= min(b.Suspended, due-min(due, b.Retrying))
	b.Retrying -= min(b.Retrying, due)
	b.Dead, b.DeadIsMore = n[query.CountedDead], c.more[query.CountedDead]
	b.Blocked, b.BlockedIsMore = n[query.CountedBlocked], c.more[query.CountedBlocked]
	b.StalledSequences, b.StalledSequencesIsMore = n[query.CountedStalled], c.more[query.CountedStalled]
	b.CountTime = timeOf(c.oldestMS)
	return b
}

// QueueCounter counts executions by queue. It caches only expensive counts, so a small server always shows current numbers. The
// zero value is ready.
type QueueCounter struct {
	mu     sync.Mutex
	latest map[countKey]*shardCount
}

// Page counts all queues, but ready executions only for names greater than after, and for at most limit queues in each shard.
func (c *QueueCounter) Page(ctx context.Context, s shard.Source, after string, limit int, mode CountMode, nowMS int64) (*QueueCounts, error) {
	most := readyLimitsFor(len(s.Shards()), mode.Exact)
	return c.count(ctx, s, mode, nowMS, func(r rows.Reader) ([]readyCount, bool) { return countReadyByQueue(r, after, limit, most) })
}

// Queue is Page for one queue.
func (c *QueueCounter) Queue(ctx context.Context, s shard.Source, name string, mode CountMode, nowMS int64) (*QueueCounts, error) {
	most := readyLimitsFor(len(s.Shards()), mode.Exact)
	return c.count(ctx, s, mode, nowMS, func(r rows.Reader) ([]readyCount, bool) { return countReady(r, name, most), false })
}

func (c *QueueCounter) count(
	ctx context.Context, s shard.Source, mode CountMode, nowMS int64, readReady func(rows.Reader) ([]readyCount, bool),
) (*QueueCounts, error) {
	limits := cappedCount
	limits.Executions = shard.Budget(limits.Executions, len(s.Shards()))
	if mode.Exact {
		limits = exactCount
	}
	maxDeferred := readyLimitsFor(len(s.Shards()), mode.Exact).queue
	read := shard.Reading(s, mode.Stale, func(id uint32, r rows.Reader) (queuePart, error) {
		p, age, meta := queuePart{toCache: map[countKey]*shardCount{}}, staleness.Of(r), rows.ReadMeta(r)
		r = interruptibleReader{r, ctx.Err}
		for state := range countedStates {
			key := countKey{shard: id, state: state, stale: mode.Stale}
			usesCache := !mode.Exact && state.Total(meta) > maxUncachedCount
			if p.states[state] = c.get(key, nowMS); usesCache && p.states[state] != nil && staleness.Accept(ctx, p.states[state].currentAge()) {
				continue
			}
			p.states[state] = &shardCount{QueueCounts: query.CountByQueue(r, meta, state, limits), taken: time.Now(), takenMS: nowMS, age: age}
			if usesCache {
				p.toCache[key] = p.states[state]
			}
		}
		p.ready, p.moreReady = readReady(r)
		p.deferred, p.moreDeferred = countDeferred(r, meta, nowMS, maxDeferred)
		return p, ctx.Err()
	})
	return shard.WithMap(s, func(m *shard.Map) (*QueueCounts, error) {
		c.forgetRetired(m)
		sums := &QueueCounts{ready: readySums{}, byQueue: map[string][countedStates]uint64{}, oldestMS: nowMS}
		return sums, shard.Fold(ctx, m.Shards(), mode.concurrency(), read, func(p queuePart) {
			sums.add(p)
			c.put(p.toCache) // only now, because a failed read finds no rows
		})
	})
}

// forgetRetired drops the counts that no call would ask for again.
func (c *QueueCounter) forgetRetired(m *shard.Map) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.latest, func(key countKey, _ *shardCount) bool { return m.IsRetired(key.shard) })
}

// get returns a count that has not expired, or nil.
func (c *QueueCounter) get(key countKey, nowMS int64) *shardCount {
	c.mu.Lock()
	defer c.mu.Unlock()
	count := c.latest[key]
	if count == nil || time.Since(count.taken) >= countLifetime || nowMS-count.takenMS >= countLifetime.Milliseconds() {
		delete(c.latest, key)
		return nil
	}
	return count
}

func (c *QueueCounter) put(counts map[countKey]*shardCount) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.latest == nil {
		c.latest = map[countKey]*shardCount{}
	}
	maps.Copy(c.latest, counts)
}

// shardCount is the count of one state in one shard. It is immutable.
type shardCount struct {
	query.QueueCounts
	// A count expires by the real clock (taken) and by the node's (takenMS), because a virtual clock may stand still or jump.
	taken   time.Time
	takenMS int64
	// age is the age that the rows had when they were counted.
	age staleness.Age
}

func (c *shardCount) currentAge() staleness.Age {
	age := c.age
	age.Duration += time.Since(c.taken)
	return age
}

type countKey struct {
	shard uint32
	state query.CountedState
	stale bool
}
