package eventlog

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/staleness"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// MaxPollers bounds the calls of Read that wait on one node, and MaxAwaiters those of Await.
	MaxPollers  = 1_000
	MaxAwaiters = 10_000

	// A watch is polled every pollInterval, or less often if it has so many shards that each would be read more often than every
	// pollPerShard on average. Both are real time, even on a virtual clock. Growth normally wakes the waiters for a job sooner.
	pollInterval = 50 * time.Millisecond
	pollPerShard = time.Millisecond
	// maxWatchBytes bounds the event records of one poll. If more have been written, every waiter reads its state again.
	maxWatchBytes = 16 << 20

	// allShards is the scope of the watch that calls of Read wait on.
	allShards = 0
	noOffset  = math.MaxUint64
)

// waitPolicy holds what differs between waiting for the stream and waiting for a job.
type waitPolicy struct {
	// maxWaiters bounds the calls on one node. awaited says what they wait for.
	maxWaiters int
	awaited    string
	// Most polls are stale reads, which need no other node. One in every confirmInterval needs a quorum, so that a replica that
	// is cut off is noticed. A short interval also keeps the leader announcing commits to a follower at once, and keeps it from
	// delaying completions.
	confirmInterval time.Duration
	// maxOutage is how long the shards may lack a quorum before the waiters fail and can try another node.
	maxOutage time.Duration
}

var (
	streamPolicy = waitPolicy{maxWaiters: MaxPollers, awaited: "events", confirmInterval: 10 * time.Second}
	// A wait for a job outlasts an election.
	jobPolicy = waitPolicy{maxWaiters: MaxAwaiters, awaited: "results", confirmInterval: 200 * time.Millisecond, maxOutage: 5 * time.Second}
)

// ErrStopped means that the node's shutdown ended a wait.
var ErrStopped = &shard.Unavailable{Reason: "the node is shutting down", RetryAfter: 100 * time.Millisecond}

// watcher wakes the calls that wait for events, at a cost that does not grow with their number.
//
// Calls that wait for the same shards share a watch: there is one for the whole stream, and one for each shard with awaited jobs,
// so that a slow shard does not delay the results of another. No goroutine outlives a call. The waiters of a watch receive
// from one ticker and from one channel of Growth, and the one that is woken polls for all of them. A shard without waiters is not read.
type watcher struct {
	shards shard.Source
	growth *Growth
	// stream is watches[allShards]. It outlives its waiters, because calls that do not wait use its heads too.
	stream *watch

	// mu is taken before that of a watch.
	mu      sync.Mutex
	waiting map[waitPolicy]int
	watches map[uint32]*watch
}

func newWatcher(shards shard.Source) *watcher {
	stream := &watch{shards: shards, scope: allShards, policy: streamPolicy, from: noOffset}
	return &watcher{
		shards: shards, growth: &Growth{}, stream: stream, waiting: map[waitPolicy]int{}, watches: map[uint32]*watch{allShards: stream},
	}
}

// watch follows the event logs of its scope, which is one shard or allShards.
type watch struct {
	shards shard.Source
	scope  uint32
	policy waitPolicy
	// grown receives when the shard has new entries. isPollWanted is set from a call of pollJobs until a poll begins.
	grown        chan struct{}
	isPollWanted atomic.Bool

	// polling is held during a poll, and is taken before mu. It guards the stream's cached heads, which are replaced but never
	// modified, the shards that they belong to, and their time.
	polling  sync.Mutex
	heads    []head
	ids      []uint32
	polledAt time.Time

	mu sync.Mutex
	// The waiters of the stream are under the zero JobRef.
	waiters map[keys.JobRef]map[*waiter]struct{}
	ticker  *time.Ticker
	// from is the offset of the first event that the waiters for jobs may not have seen, or noOffset.
	from uint64
	// forks has the fork of each of the stream's logs, or noOffset if the log has never been read.
	forks []uint64
	// confirmedAt is when the last read with a quorum began. cutOffSince is zero unless it failed for every shard.
	confirmedAt, cutOffSince time.Time
}

// waiter is one waiting call.
type waiter struct {
	watch   *watch
	subject Subject
	// After a tick the waiter must poll its watch.
	ticks <-chan time.Time
	// woken receives nil when the call must read again, or the reason why its shards cannot be watched.
	woken chan error
}

// join registers a waiter, which must leave at the end. Errors: *shard.Overloaded.
func (ws *watcher) join(scope uint32, subject Subject) (*waiter, error) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	w := ws.watches[scope]
	if w == nil {
		w = &watch{shards: ws.shards, scope: scope, policy: jobPolicy, grown: ws.growth.of(scope), from: noOffset, confirmedAt: time.Now()}
	}
	if p := w.policy; ws.waiting[p] >= p.maxWaiters {
		reason := fmt.Sprintf("%d calls are already waiting for %s on this node", p.maxWaiters, p.awaited)
		return nil, &shard.Overloaded{Reason: reason, RetryAfter: time.Second}
	}
	ws.waiting[w.policy]++
	ws.watches[scope] = w
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.waiters) == 0 {
		w.waiters, w.ticker = map[keys.JobRef]map[*waiter]struct{}{}, time.NewTicker(w.interval())
	}
	if w.waiters[subject.Job] == nil {
		w.waiters[subject.Job] = map[*waiter]struct{}{}
	}
	joined := &waiter{watch: w, subject: subject, ticks: w.ticker.C, woken: make(chan error, 1)}
	w.waiters[subject.Job][joined] = struct{}{}
	return joined, nil
}

func (ws *watcher) leave(left *waiter) {
	w, job := left.watch, left.subject.Job
	ws.mu.Lock()
	defer ws.mu.Unlock()
	ws.waiting[w.policy]--
	w.mu.Lock()
	defer w.mu.Unlock()
	if delete(w.waiters[job], left); len(w.waiters[job]) == 0 {
		delete(w.waiters, job)
	}
	if len(w.waiters) == 0 {
		if w.ticker.Stop(); w != ws.stream {
			delete(ws.watches, w.scope)
		}
	}
}

func (w *watch) interval() time.Duration {
	if w.scope != allShards {
		return pollInterval
	}
	return max(pollInterval, time.Duration(len(w.shards.Shards()))*pollPerShard)
}

// pollHeads returns recent heads of the logs, and wakes the waiters if they have changed. Because calls read only the shards
// whose cached head is after their cursor, a consumer that has caught up on a busy cluster gets one batch per poll instead of many
// small ones.
func (w *watch) pollHeads(ctx context.Context, logs logSet) []head {
	w.polling.Lock()
	defer w.polling.Unlock()
	if time.Since(w.polledAt) >= w.interval()/2 || !slices.Equal(logs.shards, w.ids) { // half, so that a tick that comes slightly early counts
		heads := w.readHeads(context.WithoutCancel(ctx), logs, true) // other calls use the result
		if !slices.Equal(heads, w.heads) {
			w.wakeAll(nil)
		}
		w.heads, w.ids, w.polledAt = heads, logs.shards, time.Now()
	}
	return w.heads
}

// readHeads returns the heads of the logs. A fork never changes, so that of an unreadable log is taken from an earlier read, and
// its branches can still be read.
func (w *watch) readHeads(ctx context.Context, logs logSet, stale bool) []head {
	heads := w.read(ctx, logs.shards, stale, readHead)
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, h := range heads {
		if i == len(w.forks) {
			w.forks = append(w.forks, noOffset)
		}
		if h.isReadable() {
			w.forks[i] = h.fork
		}
		heads[i].fork = w.forks[i]
	}
	return heads
}

// pollJobs reads a shard's new events and wakes the waiters that they concern. While another call is polling, it only requests
// a further poll. If it fails, the next call reads the same events.
func (w *watch) pollJobs(ctx context.Context) {
	w.isPollWanted.Store(true)
	if !w.polling.TryLock() {
		return
	}
	w.isPollWanted.Store(false)
	defer func() {
		w.polling.Unlock()
		if w.isPollWanted.Load() {
			signal(w.grown)
		}
	}()
	if _, exists := slices.BinarySearch(w.shards.Shards(), w.scope); !exists {
		w.wakeAll(nil) // their jobs have moved
		return
	}
	w.mu.Lock()
	from := w.from
	w.from = noOffset // so that a rewind during the read is not lost
	w.mu.Unlock()
	if from == noOffset {
		return
	}
	defer func() { w.rewind(from) }()
	var missed bool
	reached := w.read(ctx, []uint32{w.scope}, !w.takeConfirmation(), func(rows rows.Reader) (h head) {
		h.end, missed = query.Changes(rows, from, maxWatchBytes, w.wakeJob)
		return h
	})[0]
	if shard.IsCorrupt(reached.err) {
		w.wakeAll(reached.err)
	} else if reached.isReadable() {
		if from = reached.end; missed {
			w.wakeAll(nil)
		}
	}
}

// rewind makes sure that the events from offset on are read, even if the watch has passed it. Waking a waiter twice is harmless.
func (w *watch) rewind(offset uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.from = min(w.from, offset)
}

// takeConfirmation reports whether it is the caller's turn to read with a quorum.
func (w *watch) takeConfirmation() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.cutOffSince.IsZero() && time.Since(w.confirmedAt) < w.policy.confirmInterval {
		return false
	}
	w.confirmedAt = time.Now()
	return true
}

// read returns the head that fn finds in each shard, and fails the waiters if the shards have lacked a quorum for too long.
func (w *watch) read(ctx context.Context, ids []uint32, stale bool, fn func(rows.Reader) head) []head {
	began := time.Now()
	// The read serves all waiters, so it is not subject to the max_staleness of this one.
	heads, errs := viewAll(staleness.Untracked(ctx), w.shards, ids, stale, func(_ int, rows rows.Reader) head { return fn(rows) })
	for i, err := range errs {
		heads[i].err = err
	}
	if !stale && ctx.Err() == nil && w.noteQuorum(began, slices.Contains(errs, nil) || slices.ContainsFunc(errs, shard.IsRetired)) {
		w.wakeAll(errs[0])
	}
	return heads
}

// noteQuorum records the outcome of a read with a quorum, and reports whether an outage has reached its limit.
func (w *watch) noteQuorum(began time.Time, ok bool) (expired bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.confirmedAt = began; ok {
		w.cutOffSince = time.Time{}
		return false
	}
	w.cutOffSince = cmp.Or(w.cutOffSince, began)
	if expired = time.Since(w.cutOffSince) >= w.policy.maxOutage; expired {
		w.cutOffSince = time.Now()
	}
	return expired
}

func (w *watch) wakeJob(id keys.Identity, ended bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for waiter := range w.waiters[keys.JobRef{Tenant: id.Tenant, JobID: id.JobID}] {
		if !ended || waiter.subject.includes(id) {
			waiter.wake(nil)
		}
	}
}

func (w *watch) wakeAll(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, ofJob := range w.waiters {
		for waiter := range ofJob {
			waiter.wake(err)
		}
	}
}

func (w *waiter) wake(err error) {
	select {
	case w.woken <- err:
	default:
	}
}
