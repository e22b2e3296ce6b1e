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
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/fsm"
)

// Dispatcher serves the shards that one node leads. Its methods are safe for concurrent use.
type Dispatcher struct {
	cfg  Config
	host Host
	log  *slog.Logger

	// Signals of capacity one: something to plan, something to load.
	wakePlanner chan struct{}
	wakeLoader  chan struct{}

	mu       sync.Mutex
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

	pace   pace
	counts Counters
	// busy is what SetBusy said. Until overrunUntil due timers count as a backlog: congestion has held them for long.
	busy         bool
	overrunUntil time.Time
	// stopped: polls end at once and no round is made but to give leases back.
	stopped bool
}

// New returns a dispatcher that leads nothing. Nothing happens until Run is called.
func New(cfg Config, host Host) (*Dispatcher, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	d := &Dispatcher{
		cfg: cfg, host: host, log: cfg.Logger,
		wakePlanner: make(chan struct{}, 1), wakeLoader: make(chan struct{}, 1),
		pace: pace{rate: float64(cfg.RoundsPerSecond), burst: float64(cfg.RoundBurst)},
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
		kept: map[string]keeping{},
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
		shards: &d.shards, queues: &d.queues, interest: &d.interest,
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
		budget: &d.budget, ready: &d.ready, timers: &d.timers, interest: &d.interest, leases: &d.leases, polls: &d.polls,
	}
}

// Run plans and loads until ctx ends or a shard's rows cannot be read, which is returned: the node stops then.
func (d *Dispatcher) Run(ctx context.Context) error {
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return d.runPlanner(ctx) })
	group.Go(func() error { return d.runLoader(ctx) })
	return group.Wait()
}

// Takeover begins a leadership: the shard's rows are loaded by the loader and the shard is ready when that is done.
// It is called on the replica loop's goroutine before the first Applied of the leadership.
func (d *Dispatcher) Takeover(id uint32, term uint64) {
	now := d.host.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.drop(id)
	sh := newShard(id, term, now, d.cfg.Horizon.Milliseconds())
	d.shards.byID[id] = sh
	at, _ := slices.BinarySearchFunc(d.shards.led, id, compareShard)
	d.shards.led = slices.Insert(d.shards.led, at, sh)
	d.loader.jobs.takeovers = append(d.loader.jobs.takeovers, sh)
	signal(d.wakeLoader)
}

// StepDown ends a leadership: what is known of the shard is dropped. Polls go on waiting for the other shards.
func (d *Dispatcher) StepDown(id uint32) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.drop(id)
	signal(d.wakePlanner)
}

// drop forgets a shard. Rounds under way still return what they reserved, through their callbacks. Locked.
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
		d.ready.forgetQueue(sq)
	}
	d.timers.forgetTimers(sh)
}

// Applied keeps a shard current with what an entry changed. It is called on the replica loop's goroutine, after the
// entry's rows became visible and in the order of the log. The effects must not be changed afterwards.
func (d *Dispatcher) Applied(id uint32, effects *fsm.Effects) {
	if heads := d.takeEffects(id, effects); len(heads) > 0 {
		d.cfg.NewHeads(id, heads)
	}
}

// takeEffects is the part of Applied under the lock. It returns the ready keys that came into memory.
func (d *Dispatcher) takeEffects(id uint32, effects *fsm.Effects) (heads []fsm.KeyRun) {
	d.mu.Lock()
	defer d.mu.Unlock()
	sh := d.shards.byID[id]
	if sh == nil {
		return nil
	}
	wake := d.timers.addTimers(sh, effects.Timers)
	for _, ref := range effects.Ready {
		if d.ready.readyAdded(sh, ref) {
			heads = append(heads, fsm.KeyRun{ref.Key})
		}
	}
	for _, key := range effects.Unready {
		d.ready.readyRemoved(sh, key)
	}
	for i := range effects.Ended {
		sh.endLease(&effects.Ended[i])
		d.ready.freed(sh, &effects.Ended[i])
	}
	d.ready.permitted(sh, effects)
	if effects.SettingsChanged && !slices.Contains(d.loader.jobs.settings, sh) {
		d.loader.jobs.settings = append(d.loader.jobs.settings, sh)
		signal(d.wakeLoader)
	}
	if wake || len(effects.Ready) > 0 && len(d.queues.hot)+len(d.interest.outbox.warm) > 0 {
		signal(d.wakePlanner)
	}
	return heads
}

// Stop ends the waiting polls, with what they have, and those to come, with nothing, so that their calls can be answered
// before the server goes away. Leases can still be given back as long as Run runs. It returns at once and may be called
// again.
func (d *Dispatcher) Stop() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.stopped = true
	for _, p := range slices.SortedFunc(maps.Values(d.polls.byClaim), func(a, b *poll) int { return cmp.Compare(a.seq, b.seq) }) {
		d.polls.close(p)
	}
}

// ClockChanged is to be called when the clock guard changes its state or believes another time: the planner then looks
// at the clock anew instead of sleeping on.
func (d *Dispatcher) ClockChanged() { signal(d.wakePlanner) }

// Quiet says of shards that all are led here, that nothing is under way, and that no poll waits for what there is: nothing
// happens here any more until somebody polls, entries change something or the clock moves. nextMS is the instant of the
// first timer in memory, which may be gone from the rows, math.MaxInt64 if there is none; of the shards in unknown there is
// none in memory: what their rows hold stands beyond the horizon.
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
		t := &sh.timers
		switch {
		case t.total > 0 || t.moreDue || t.loading:
			return 0, nil, false
		case t.next == math.MaxInt64:
			unknown = append(unknown, id)
		}
		nextMS = min(nextMS, t.next)
	}
	quiet = !slices.ContainsFunc(d.queues.hot, func(q *queue) bool { return len(q.offers) > 0 && q.hungry.Len() > 0 })
	return nextMS, unknown, quiet
}

// NextByRate is when something that a rate holds back may go on, for which no timer stands; it may be earlier than that. math.MaxInt64: there is nothing
// of the kind in a shard that has a part of the rate.
func (d *Dispatcher) NextByRate() (nextMS int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	nextMS = math.MaxInt64
	for _, sh := range d.shards.led {
		nextMS = min(nextMS, sh.limits.nextMS)
	}
	return nextMS
}

// MayOfferMore says whether something that is ready may be offered in a moment: its rows or settings are being read, or the limits that
// hold it back have changed.
func (d *Dispatcher) MayOfferMore() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for b := range d.ready.allBands() {
		if l := &b.sq.shard.limits; b.loading || b.queued && !d.budget.full() || l.changed && len(l.queues)+len(l.tenants) > 0 {
			return true
		}
	}
	return len(d.loader.jobs.settings) > 0 || d.loader.jobs.loadingSettings
}

// Ready returns an error that names a shard that is led but not loaded yet, nil if there is none.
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

// ShardReady says whether the shard is led here and loaded.
func (d *Dispatcher) ShardReady(id uint32) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	sh := d.shards.byID[id]
	return sh != nil && sh.ready
}

// signal wakes the owner of ch, once for any number of signals before it looks.
func signal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// pace is a token bucket of rounds.
type pace struct {
	rate, burst float64
	tokens      float64
	at          time.Time
}

// refill adds what has accrued by now.
func (p *pace) refill(now time.Time) {
	if p.at.IsZero() {
		p.tokens = p.burst
	} else {
		p.tokens = min(p.burst, p.tokens+p.rate*now.Sub(p.at).Seconds())
	}
	p.at = now
}

// take uses a token, if there is one.
func (p *pace) take() bool {
	if p.tokens < 1 {
		return false
	}
	p.tokens--
	return true
}

// wait is how long it takes until there is a token.
func (p *pace) wait() time.Duration {
	return time.Duration((1-p.tokens)/p.rate*float64(time.Second)) + time.Microsecond
}
