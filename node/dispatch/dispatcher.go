package dispatch

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/fsm"
)

// Dispatcher assigns the executions of the shards that one node leads to waiting polls. It holds the lock, connects the
// components described in the package comment, and runs the planner. Its methods are safe for concurrent use.
type Dispatcher struct {
	cfg  Config
	host Host
	log  *slog.Logger

	// wakePlanner and wakeLoader have a capacity of one; see signal.
	wakePlanner chan struct{}
	wakeLoader  chan struct{}

	// mu guards the fields below and everything that they refer to.
	mu sync.Mutex

	shards   shardSet
	queues   queueTable
	fair     fairQueue
	limiter  limiter
	budget   memoryBudget
	ready    readyIndex
	timers   timerIndex
	interest interestTable
	leases   leaseIndex
	polls    pollTable
	loader   loader

	piggybacked piggybacked
	counts      Counters
	// busy is the value last passed to SetBusy.
	busy bool
	// stopped is set by Stop. Polls then return immediately, and rounds only release leases.
	stopped bool
}

// New returns a dispatcher that leads no shards. It does no work until Run is called.
func New(cfg Config, host Host) (*Dispatcher, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	d := &Dispatcher{
		cfg: cfg, host: host, log: cfg.Logger,
		wakePlanner: make(chan struct{}, 1), wakeLoader: make(chan struct{}, 1),
	}
	d.connect(host)
	return d, nil
}

// connect initializes the components and gives each one its dependencies.
func (d *Dispatcher) connect(host Host) {
	d.shards = shardSet{
		byID: map[uint32]*shard{},
	}
	d.queues = queueTable{
		fair:   &d.fair,
		byName: map[string]*queue{},
	}
	d.fair = fairQueue{
		host:  host,
		mixes: mixes{byKey: map[string]*mix{}},
	}
	d.limiter = limiter{
		cfg: &d.cfg, host: host,
		shards: &d.shards, queues: &d.queues, fair: &d.fair,
		reserved: map[string]reservation{},
	}
	d.budget = memoryBudget{
		cfg: &d.cfg,
	}
	d.ready = readyIndex{
		cfg: &d.cfg, log: d.log, counts: &d.counts, wakePlanner: d.wakePlanner, wakeLoader: d.wakeLoader,
		shards: &d.shards, queues: &d.queues, fair: &d.fair, limiter: &d.limiter, budget: &d.budget, interest: &d.interest,
	}
	d.timers = timerIndex{
		cfg:    &d.cfg,
		shards: &d.shards, ready: &d.ready,
	}
	d.interest = interestTable{
		wakePlanner: d.wakePlanner,
		peers:       map[string]*peer{}, outbox: outbox{wanted: map[string]struct{}{}},
	}
	d.leases = leaseIndex{
		host: host, counts: &d.counts, wakePlanner: d.wakePlanner,
		shards: &d.shards,
	}
	d.polls = pollTable{
		cfg: &d.cfg, counts: &d.counts,
		queues: &d.queues, fair: &d.fair, interest: &d.interest, leases: &d.leases,
		byClaim: map[string]*poll{},
	}
	d.loader = loader{
		cfg: &d.cfg, host: host, log: d.log, mu: &d.mu, counts: &d.counts, wakePlanner: d.wakePlanner,
		shards: &d.shards, budget: &d.budget, ready: &d.ready, timers: &d.timers, interest: &d.interest, leases: &d.leases, polls: &d.polls,
	}
}

// Run runs the planner and the loader until ctx is done or a shard's rows cannot be read. It returns the error, on
// which the node stops.
func (d *Dispatcher) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return d.runPlanner(ctx) })
	group.Go(func() error { return d.RunLoader(ctx) })
	return group.Wait()
}

// Takeover starts serving a shard that this node now leads. The shard becomes ready once the loader has read its state.
// Takeover is called on the replica loop's goroutine, before the term's first call to Applied.
func (d *Dispatcher) Takeover(id uint32, term uint64) {
	now := d.host.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.drop(id)
	sh := newShard(id, term, now, d.cfg.Clock())
	d.leases.inherit(sh)
	d.shards.byID[id] = sh
	at, _ := slices.BinarySearchFunc(d.shards.led, id, compareShard)
	d.shards.led = slices.Insert(d.shards.led, at, sh)
	d.timers.setLimits()
	d.loader.pending.takeovers = append(d.loader.pending.takeovers, sh)
	signal(d.wakeLoader)
}

// StepDown stops serving a shard and discards its state. Polls keep waiting for the other shards. If the shard
// has been sealed by a split, they get its children's work once Takeover is called for those.
func (d *Dispatcher) StepDown(id uint32) {
	split := fsm.SealOf(d.host.Rows(id)) // after a read error, undelivered leases merely expire
	d.mu.Lock()
	defer d.mu.Unlock()
	if sh := d.shards.byID[id]; sh != nil && split != nil {
		d.leases.sealed(sh, split)
	}
	d.drop(id)
	signal(d.wakePlanner)
}

// drop discards a shard's state. The callbacks of a round in flight still return its reservations. The caller must hold the lock.
func (d *Dispatcher) drop(id uint32) {
	sh := d.shards.byID[id]
	if sh == nil {
		return
	}
	sh.dropped, sh.ready = true, false
	delete(d.shards.byID, id)
	if at, ok := slices.BinarySearchFunc(d.shards.led, id, compareShard); ok {
		d.shards.led = slices.Delete(d.shards.led, at, at+1)
	}
	for _, sq := range sh.inOrder() {
		d.ready.removeQueue(sq)
	}
	d.timers.setLimits()
}

// Applied updates a shard with the effects of a log entry. It is called on the replica loop's goroutine, in log order,
// after the entry's rows have become visible. The caller must not modify effects afterwards.
func (d *Dispatcher) Applied(id uint32, effects *fsm.Effects) {
	nowMS := d.host.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	sh := d.shards.byID[id]
	if sh == nil {
		return
	}
	wake := d.timers.applied(sh, effects, nowMS)
	for _, key := range effects.Unready {
		d.ready.readyRemoved(sh, key)
	}
	for i := range effects.Ended {
		sh.endLease(&effects.Ended[i])
		d.ready.leaseEnded(sh, &effects.Ended[i])
	}
	d.ready.applyPermits(sh, effects)
	if effects.SettingsChanged && !slices.Contains(d.loader.pending.settings, sh) {
		d.loader.pending.settings = append(d.loader.pending.settings, sh)
		signal(d.wakeLoader)
	}
	if wake || len(effects.Ready) > 0 && len(d.queues.hot)+len(d.interest.outbox.hintPending) > 0 {
		signal(d.wakePlanner)
	}
}

// Stop completes the waiting polls with the leases that they have and makes later polls return nothing, so that all
// calls finish before the server shuts down. Leases can still be released until Run returns. Stop does not block and
// may be called more than once.
func (d *Dispatcher) Stop() {
	d.mu.Lock()
	d.stopped = true
	for _, p := range slices.SortedFunc(maps.Values(d.polls.byClaim), func(a, b *poll) int { return cmp.Compare(a.seq, b.seq) }) {
		d.polls.close(p)
	}
	waiting := d.piggybacked.take()
	d.mu.Unlock()
	d.propose(waiting)
}

// ClockChanged wakes the planner so that it rereads the clock. Call it when the clock guard changes state or the clock
// is stepped.
func (d *Dispatcher) ClockChanged() { signal(d.wakePlanner) }

// Quiet reports whether the given shards are idle: all are led here and loaded, nothing is due or in flight, and no
// waiting poll can be served. Nothing more then happens until a poll arrives, an entry is applied or the clock moves.
//
// nextMS is the time of the earliest timer in memory, which may since have been deleted, or math.MaxInt64 if there is
// none. While polls are waiting, it also covers NextByRate. unknown lists the shards with no timer in memory; any
// timers that they have are beyond the horizon.
func (d *Dispatcher) Quiet(shards []uint32) (nextMS int64, unknown []uint32, quiet bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	nextMS = math.MaxInt64
	for _, id := range shards {
		sh := d.shards.byID[id]
		if sh == nil || !sh.ready || sh.round != nil || len(sh.releases) > 0 {
			return 0, nil, false
		}
		if len(d.polls.byClaim) > 0 {
			nextMS = min(nextMS, sh.limits.nextMS)
		}
		switch t := sh.timers; {
		case t.Due() > 0 || sh.loadingTimers || t.IsBehind(d.timers.plannedMS):
			return 0, nil, false
		case t.Scheduled() == 0:
			unknown = append(unknown, id)
		}
		nextMS = min(nextMS, sh.timers.NextMS())
	}
	quiet = !slices.ContainsFunc(d.queues.hot, func(q *queue) bool { return len(q.offers) > 0 && q.waitList.Len() > 0 })
	return nextMS, unknown, quiet
}

// NextByRate returns a lower bound on when work that is throttled by a rate may start. No timer exists for that time.
// It returns math.MaxInt64 if no shard that has a share of a rate is throttled by it.
func (d *Dispatcher) NextByRate() (nextMS int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	nextMS = math.MaxInt64
	for _, sh := range d.shards.led {
		nextMS = min(nextMS, sh.limits.nextMS)
	}
	return nextMS
}

// MayOfferMore reports whether more ready executions may be offered shortly, because rows or settings are being loaded
// or the limits that throttle them have changed.
func (d *Dispatcher) MayOfferMore() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for lvl := range d.ready.allLevels() {
		if l := &lvl.sq.shard.limits; lvl.loading || lvl.queued && !d.budget.full() || l.changed && len(l.queues)+len(l.tenants) > 0 {
			return true
		}
	}
	return len(d.loader.pending.settings) > 0 || d.loader.pending.loadingSettings
}

// Ready returns nil if every shard led here is loaded, and otherwise an error that names one that is not.
func (d *Dispatcher) Ready() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, sh := range d.shards.led {
		if !sh.ready {
			return fmt.Errorf("shard %d is still loading its timers and ready executions", sh.id)
		}
	}
	return nil
}

// ShardReady reports whether the shard is led here and loaded.
func (d *Dispatcher) ShardReady(id uint32) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	sh := d.shards.byID[id]
	return sh != nil && sh.ready
}

// signal wakes the goroutine that receives from ch, without blocking. Signals sent before it wakes are coalesced.
func signal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
