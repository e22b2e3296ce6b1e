package dispatch

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/polls"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/ready"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
)

// Dispatcher assigns the executions of the shards that one node leads to waiting polls. It holds the lock, connects the
// parts described in the package comment, and runs the planner. Its methods are safe for concurrent use.
type Dispatcher struct {
	cfg  Config
	host Host

	// wakePlanner and wakeLoader have a capacity of one; see signal.
	wakePlanner chan struct{}
	wakeLoader  chan struct{}

	// mu guards the fields below and everything that they refer to.
	mu sync.Mutex

	shards shardSet
	timers timerIndex
	ready  *ready.Index
	leases *polls.LeaseIndex
	polls  *polls.Table
	loader loader

	piggybacked piggybacked
	counts      Counters
	// busy is the value last passed to SetBusy.
	busy bool
	// stopped is set by Stop. Polls then return immediately, and rounds only release leases.
	stopped bool
}

// shardSet holds the shards that this node leads.
type shardSet struct {
	byID map[uint32]*shard
	// led holds the same shards, sorted by id.
	led []*shard
}

// shard is the dispatcher's state for one term as the leader of one shard.
type shard struct {
	id   uint32
	term uint64
	// dropped means that the leadership has ended. Callbacks and loads that are still running check it.
	dropped bool
	// ready means that the shard is loaded and can have rounds.
	ready bool
	// ambiguous means that a round's outcome is unknown because the leadership is ending.
	ambiguous bool

	// Each part has its own state for the shard.
	timers  *timers.Index
	index   *ready.Shard
	permits *shares.Shard
	leases  *polls.ShardLeases

	// loadingTimers means that the loader has been asked for more timers.
	loadingTimers bool
	// changedSettings names the settings that the loader has yet to read again.
	changedSettings []result.SettingRef
	// lowWaterMS is that of the last entry's effects, and deferredAt is when an advance last recorded a backlog.
	lowWaterMS int64
	deferredAt time.Time
	// round is the round in flight, or nil.
	round *round
	// backoffUntil is the earliest time for the next round, after a rejected round or one that came too early.
	backoffUntil time.Time
	// readAt is when the shard last had a linearizable read.
	readAt time.Time
}

func compareShard(sh *shard, id uint32) int { return cmp.Compare(sh.id, id) }

// New returns a dispatcher that leads no shards. It does no work until Run is called.
func New(cfg Config, host Host) (*Dispatcher, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	cfg = cfg.withDefaults()
	d := &Dispatcher{
		cfg: cfg, host: host, shards: shardSet{byID: map[uint32]*shard{}},
		wakePlanner: make(chan struct{}, 1), wakeLoader: make(chan struct{}, 1),
	}
	wakePlanner := func() { signal(d.wakePlanner) }
	d.ready = ready.New(ready.Config{
		MaxReady: cfg.MaxReady, NowMS: host.Now, Clock: cfg.Clock, ClockStands: cfg.ClockStands,
		WakePlanner: wakePlanner, WakeLoader: func() { signal(d.wakeLoader) }, Logger: cfg.Logger, LosesKeys: cfg.Faults.ReadyKeysLost,
	})
	d.leases = polls.NewLeaseIndex(host.ShardOf, wakePlanner)
	d.polls = polls.New(d.ready, d.leases, wakePlanner)
	ticker := timerTicker{TickMS: cfg.Tick.Milliseconds(), SlowMS: cfg.SlowTick.Milliseconds()}
	d.timers = timerIndex{cfg: &d.cfg, shards: &d.shards, ticker: ticker}
	d.loader = loader{cfg: &d.cfg, host: host, mu: &d.mu, wakePlanner: d.wakePlanner, ready: d.ready, timers: &d.timers, polls: d.polls}
	return d, nil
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
	sh := &shard{id: id, term: term, timers: timers.NewIndex(now, d.cfg.Clock()), permits: shares.NewShard()}
	sh.index, sh.leases = d.ready.AddShard(id, sh.timers, sh.permits), d.leases.AddShard(id, term, sh.permits)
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
	split := rows.SealOf(d.host.Rows(id)) // after a read error, undelivered leases merely expire
	d.mu.Lock()
	defer d.mu.Unlock()
	if sh := d.shards.byID[id]; sh != nil && split != nil {
		d.leases.Sealed(sh.leases, split)
	}
	d.drop(id)
	signal(d.wakePlanner)
}

// drop discards a shard's state. The callbacks of a round in flight still return its reservations.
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
	d.ready.DropShard(sh.index)
	d.leases.DropShard(sh.leases)
	d.timers.setLimits()
}

// Applied updates a shard with the effects of a log entry. It is called on the replica loop's goroutine, in log order,
// after the entry's rows have become visible. The caller must not modify effects afterwards.
func (d *Dispatcher) Applied(id uint32, effects *result.Effects) {
	nowMS := d.host.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	sh := d.shards.byID[id]
	if sh == nil {
		return
	}
	wake := d.timers.applied(sh, effects, nowMS)
	sh.index.Apply(effects)
	for i := range effects.Ended {
		sh.leases.End(&effects.Ended[i])
		d.ready.Limiter.LeaseEnded(sh.index, &effects.Ended[i])
	}
	d.ready.Limiter.ApplyPermits(sh.index, effects, nowMS)
	if len(effects.Settings) > 0 {
		d.loader.requestSettings(sh, effects.Settings)
		signal(d.wakeLoader)
	}
	if wake || len(effects.Ready) > 0 && d.polls.NeedsPlan() {
		signal(d.wakePlanner)
	}
}

// Stop completes the waiting polls with the leases that they have and makes later polls return nothing, so that all
// calls finish before the server shuts down. Leases can still be released until Run returns. Stop does not block and
// may be called more than once.
func (d *Dispatcher) Stop() {
	d.mu.Lock()
	d.stopped = true
	d.polls.CloseAll(d.cfg.Clock())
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
		if sh == nil || !sh.ready || sh.round != nil || sh.leases.HasReleases() {
			return 0, nil, false
		}
		if d.polls.Len() > 0 {
			nextMS = min(nextMS, sh.index.NextByRate())
		}
		switch t := sh.timers; {
		case t.Due() > 0 || sh.loadingTimers || t.IsBehind(d.timers.plannedMS):
			return 0, nil, false
		case t.Scheduled() == 0:
			unknown = append(unknown, id)
		}
		nextMS = min(nextMS, sh.timers.NextMS())
	}
	return nextMS, unknown, !d.polls.CanMatch()
}

// NextByRate returns a lower bound on when work that is throttled by a rate may start. No timer exists for that time.
// It returns math.MaxInt64 if no shard that has a share of a rate is throttled by it.
func (d *Dispatcher) NextByRate() (nextMS int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	nextMS = math.MaxInt64
	for _, sh := range d.shards.led {
		nextMS = min(nextMS, sh.index.NextByRate())
	}
	return nextMS
}

// MayOfferMore reports whether more ready executions may be offered shortly, because rows or settings are being loaded
// or the limits that throttle them have changed.
func (d *Dispatcher) MayOfferMore() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.ready.MayOfferMore() || len(d.loader.pending.settings) > 0 || d.loader.pending.loadingSettings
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

// SetBusy sets whether the node's bottleneck is CPU, rather than its disk or its peers. The value holds until the next
// call.
func (d *Dispatcher) SetBusy(busy bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.busy = busy
}

// Wants returns the demand of every shard led here for each limit that throttles at least one of them. It returns nil
// if all have enough permits. Calling it also advances the time slices by which leaders alternate.
func (d *Dispatcher) Wants() (wants []shares.Want) {
	now := d.cfg.Clock()
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.ready.Limiter.Wants(now)
}

// signal wakes the goroutine that receives from ch, without blocking. Signals sent before it wakes are coalesced.
func signal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
