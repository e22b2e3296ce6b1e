package rpc

import (
	"context"
	"maps"
	"math"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/staleness"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// maxUncachedCount is the most executions in one state that a shard counts again for every call.
	maxUncachedCount = 500
	// countLifetime is how long a larger count is reused.
	countLifetime = 3 * time.Second
)

// These limits apply to each state in each shard.
var (
	cappedCount = fsm.CountLimits{Executions: 5_000, Bytes: 16 << 20, Queues: 1_000}
	exactCount  = fsm.CountLimits{Executions: math.MaxInt, Bytes: math.MaxInt, Queues: 100_000}
)

// countMode says how a call counts executions.
type countMode struct {
	stale bool
	// exact bypasses the caps and the cache.
	exact bool
}

// stateCounts holds the running, retrying and dead executions per queue, summed over the shards.
type stateCounts struct {
	byQueue map[string][fsm.CountedStates]uint64
	// more is set for a state if some shard stopped counting it early.
	more [fsm.CountedStates]bool
	// oldestMS is when the oldest of the counts was taken.
	oldestMS int64
}

func (c *stateCounts) add(state fsm.CountedState, shard *shardCount) {
	for queue, n := range shard.ByQueue {
		sums := c.byQueue[queue]
		sums[state] += n
		c.byQueue[queue] = sums
	}
	c.more[state] = c.more[state] || shard.More
	c.oldestMS = min(c.oldestMS, shard.takenMS)
}

func (c *stateCounts) has(queue string) bool {
	_, ok := c.byQueue[queue]
	return ok
}

func (c *stateCounts) isIncomplete() bool { return c.more != [fsm.CountedStates]bool{} }

// addTo adds a queue's counts to its backlog.
func (c *stateCounts) addTo(b *carillonv1.QueueBacklog, queue string) {
	n := c.byQueue[queue]
	b.Running, b.RunningIsMore = n[fsm.CountedRunning], c.more[fsm.CountedRunning]
	b.Retrying, b.RetryingIsMore = n[fsm.CountedRetrying], c.more[fsm.CountedRetrying]
	b.Dead, b.DeadIsMore = n[fsm.CountedDead], c.more[fsm.CountedDead]
	b.CountTime = timeOf(c.oldestMS)
}

// countStates counts the running, retrying and dead executions of all queues. It also calls the function also with the index
// and the same snapshot of each shard, possibly from several goroutines at once. An exact count is slow, so it reads one shard
// at a time.
func (s *queueService) countStates(ctx context.Context, mode countMode, also func(i int, r fsm.Reader)) (*stateCounts, error) {
	sums := &stateCounts{byQueue: map[string][fsm.CountedStates]uint64{}, oldestMS: s.clock.NowMS()}
	var mu sync.Mutex
	group, groupCtx := errgroup.WithContext(ctx)
	group.SetLimit(maxShardWindow)
	if mode.exact {
		group.SetLimit(1)
	}
	for i, shard := range s.shards.Shards() {
		group.Go(func() error {
			counts, err := s.countShard(groupCtx, shard, mode, func(r fsm.Reader) { also(i, r) })
			if err != nil {
				return err
			}
			mu.Lock()
			defer mu.Unlock()
			for state := range fsm.CountedStates {
				sums.add(state, counts[state])
			}
			return nil
		})
	}
	return sums, group.Wait()
}

// countShard counts one shard's executions by state. Only expensive counts are cached, so a small server always shows current
// numbers.
func (s *queueService) countShard(
	ctx context.Context, shard uint32, mode countMode, also func(fsm.Reader),
) (counts [fsm.CountedStates]*shardCount, err error) {
	limits := cappedCount
	if mode.exact {
		limits = exactCount
	}
	toCache, nowMS := map[countKey]*shardCount{}, s.clock.NowMS()
	err = s.shards.View(ctx, shard, mode.stale, func(r fsm.Reader) error {
		age := staleness.Of(r)
		r = interruptibleReader{r, ctx.Err}
		meta := fsm.ReadMeta(r)
		for state := range fsm.CountedStates {
			key := countKey{shard: shard, state: state, stale: mode.stale}
			usesCache := !mode.exact && state.Total(meta) > maxUncachedCount
			if counts[state] = s.counts.get(key, nowMS); usesCache && counts[state] != nil && acceptAge(ctx, counts[state].currentAge()) {
				continue
			}
			counts[state] = &shardCount{QueueCounts: fsm.CountByQueue(r, meta, state, limits), taken: time.Now(), takenMS: nowMS, age: age}
			if usesCache {
				toCache[key] = counts[state]
			}
		}
		also(r)
		return ctx.Err()
	})
	if err == nil { // a failed read finds no rows
		s.counts.put(toCache)
	}
	return counts, err
}

// interruptibleReader ends its scans early once err returns an error. Its user must then discard what it has read.
type interruptibleReader struct {
	fsm.Reader
	err func() error
}

func (r interruptibleReader) Scan(start, end []byte, fn func(key, value []byte) bool) {
	r.Reader.Scan(start, end, func(key, value []byte) bool { return r.err() == nil && fn(key, value) })
}

// shardCount is the count of one state in one shard. It is immutable.
type shardCount struct {
	fsm.QueueCounts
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
	state fsm.CountedState
	stale bool
}

// countCache keeps the latest expensive count of each shard and state. It is safe for concurrent use, and the zero value is
// ready.
type countCache struct {
	mu     sync.Mutex
	latest map[countKey]*shardCount
}

// get returns a count that has not expired, or nil.
func (c *countCache) get(key countKey, nowMS int64) *shardCount {
	c.mu.Lock()
	defer c.mu.Unlock()
	count := c.latest[key]
	if count == nil || time.Since(count.taken) >= countLifetime || nowMS-count.takenMS >= countLifetime.Milliseconds() {
		delete(c.latest, key)
		return nil
	}
	return count
}

func (c *countCache) put(counts map[countKey]*shardCount) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.latest == nil {
		c.latest = map[countKey]*shardCount{}
	}
	maps.Copy(c.latest, counts)
}
