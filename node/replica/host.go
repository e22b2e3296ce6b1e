package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// LeaseKeeper records leaderships in the control plane. Its methods must not block. It reports the outcome by calling
// Host.LeaseHeld or Host.HigherEpoch. Acquire may be called repeatedly for the same term.
type LeaseKeeper interface {
	Acquire(shard uint32, term uint64)
	Release(shard uint32)
}

// Listener is notified of events on the shards that this store leads. Its methods are called on the loop goroutine and
// must not block. They may call Host.Propose.
type Listener interface {
	// OnEstablished is called when this store starts serving the shard. The shard's rows are committed by then.
	OnEstablished(shard uint32, term uint64)
	// OnApplied is called after an entry has been applied to an established shard.
	OnApplied(shard uint32, effects *result.Effects)
	// OnStepDown is called when this store stops serving an established shard.
	OnStepDown(shard uint32)
}

// HostConfig holds the settings for NewHost.
type HostConfig struct {
	Config
	// Now returns the time on the disciplined clock, in Unix milliseconds. Entries are stamped with it.
	Now func() int64
	// Standstills enables stall detection; see stall.go. Set it only if Now follows real time, so that a gap between
	// two readings is a period in which no request was served.
	Standstills bool
	// Keeper may be nil. Leaderships are then not recorded, and are established on raft's authority alone.
	Keeper LeaseKeeper
	// Listener may be nil.
	Listener Listener
	// Planner may be nil.
	Planner Planner
	// Send passes a frame to the transport and must not block. It may be nil if there are no peers.
	Send func(Frame)
	// SendSnapshot starts streaming a shard's rows from source to another store with WriteSnapshot. It must not block.
	// When the transfer ends, it must close source and call Host.SnapshotSent. If nil, no snapshots are sent.
	SendSnapshot func(req SnapshotRequest, source store.Snapshot)
	// OnChanged is called when a group that this store leads has reached the membership passed to Want. It is called
	// on the loop goroutine and must not block. It may be nil.
	OnChanged func(shard uint32, term, gen uint64, conf Conf)
	// OnVerify receives a snapshot of the rows to verify, and must close it. It is called on the loop goroutine and
	// must not block. If nil, nothing is verified.
	OnVerify func(v Verify, rows store.Snapshot)
	// OnAdvanced is called when reads of a replica, leader or follower, can see more entries than before. It is called on the loop
	// goroutine, must not block or call the Host, and may be nil.
	OnAdvanced func(shard uint32)
	// OnSealed is called for each Sealed event, on the loop goroutine, and must not block. It may be nil.
	OnSealed func(parent uint32, s SplitStatus)
	// Room returns the capacity for new work: how many bytes may be admitted until the next call, or math.MaxInt for
	// no limit. busy is the time spent on turns and Applies since the previous call, as a fraction of at most 1. Room is called
	// four times a second while there is work, on a goroutine of its own. If nil, only the engine's pressure limits
	// new work.
	Room func(busy float64) int
	// StopTimeout limits how long in-flight commands may take to finish after Run's context ends. The default is 5 s.
	// Run itself returns only when every pending sync has completed.
	StopTimeout time.Duration
}

// Host runs a Core on a single loop goroutine. Other goroutines reach the loop through a bounded mailbox, and read the
// status that it publishes after each turn. Host's methods may be called from any goroutine. Requests made before Run
// are queued until it starts.
type Host struct {
	cfg  HostConfig
	core *Core
	mail *mailbox
	pool applyPool

	planning planning
	// syncs carries turns to waitForSyncs, and durable carries the results back. Both can buffer all turns in flight.
	syncs   chan Turn
	durable chan synced
	// imports are received snapshots to be installed or aborted.
	imports chan importJob
	// turned holds a token if a turn has written something since the engine's pressure was last sampled.
	turned chan struct{}
	// worked is the total time, in nanoseconds, spent on turns, on Applies and on reading rows ahead of them.
	worked atomic.Int64
	// syncing is when the current wait for a sync started, in monotonic nanoseconds since began. It is 0 if there is
	// none.
	syncing atomic.Int64
	began   time.Time
	// When tick fires, the Core advances by ticks ticks. quiet counts the ticks since a turn last wrote something.
	tick         <-chan time.Time
	ticks, quiet int
	// awake fires when stall detection must sample the clock.
	awake <-chan time.Time
	// stagger fires when the next staggered candidacy may start.
	stagger *time.Timer
	// copyPause fires when a split's copy may continue. It is nil unless the copy is paused.
	copyPause <-chan time.Time
	// pressed is true if the engine was under write pressure when it was last sampled.
	pressed atomic.Bool

	mu       sync.RWMutex
	statuses map[uint32]Status
	// setVersion is the version of the Core's replicaSet when statuses was last updated.
	setVersion uint64
	counters   Counters
}

// synced is the result of waiting for a turn's sync.
type synced struct {
	seq uint64
	err error
}

// NewHost returns a Host for the replicas that Load returned. Call Run to start it.
func NewHost(cfg HostConfig, engine store.Engine, replicas []ReplicaState) (*Host, error) {
	if cfg.Now == nil {
		return nil, errors.New("config: Now is nil")
	}
	setDefault(&cfg.StopTimeout, 5*time.Second)
	setDefault(&cfg.DeferWrites, hostDeferWrites)
	setDefault(&cfg.HandOffWrites, hostHandOffWrites)
	volume := engine.Metrics().Volume
	cfg.LogBytes, cfg.LogTailBytes = volume.Scale(cfg.LogBytes), volume.Scale(cfg.LogTailBytes)
	core, err := New(cfg.Config, engine, replicas)
	if err != nil {
		return nil, err
	}
	h := &Host{
		cfg: cfg, core: core, mail: newMailbox(), statuses: make(map[uint32]Status, len(core.replicas.all)),
		syncs: make(chan Turn, maxTurnsInFlight), durable: make(chan synced, maxTurnsInFlight),
		imports: make(chan importJob, maxImportJobs), turned: make(chan struct{}, 1), began: time.Now(),
		pool: applyPool{queue: make(chan pooledApply, maxQueuedApplies)},
	}
	for _, r := range core.replicas.all {
		h.statuses[r.shard] = core.statusOf(r)
	}
	return h, nil
}

// Propose submits cmd to the shard's log. The caller must not modify cmd afterwards.
//
// done is called exactly once with the outcome. It normally runs on the loop goroutine and must not block. If the
// mailbox is full (ErrOverloaded) or Run has ended (ErrStopped), it runs on the caller's goroutine before Propose
// returns.
func (h *Host) Propose(shardID uint32, cmd *storagev1.Command, done func(result.Result, error)) {
	h.ProposeAll([]shard.Command{{Shard: shardID, Command: cmd, Done: done}})
}

// ProposeAll is like Propose for several commands. They reach the loop together, so that those for one shard can share
// an entry. ProposeAll sets each proposal's Encoded field.
func (h *Host) ProposeAll(ps []shard.Command) {
	for i := range ps {
		// Encoding here keeps that work off the loop. If it fails, the loop tries again and rejects the command.
		ps[i].Encoded, _ = ps[i].Command.MarshalVT()
	}
	refused, ok := h.mail.propose(ps...)
	err := ErrOverloaded
	if !ok {
		refused, err = ps, ErrStopped
	}
	for _, p := range refused {
		p.Done(result.Result{}, err)
	}
}

// Do proposes cmd and waits for its result. If ctx ends first the outcome is unknown, as with ErrAmbiguous.
func (h *Host) Do(ctx context.Context, shard uint32, cmd *storagev1.Command) (result.Result, error) {
	type outcome struct {
		result result.Result
		err    error
	}
	ch := make(chan outcome, 1)
	h.Propose(shard, cmd, func(r result.Result, err error) { ch <- outcome{r, err} })
	select {
	case o := <-ch:
		return o.result, o.err
	case <-ctx.Done():
		return result.Result{}, fmt.Errorf("wait for shard %d: %w", shard, ctx.Err())
	}
}

// Read returns when the shard's committed rows on this store include everything that was acknowledged before the call.
// The caller can then read them with store.Reader. If stale is true, Read only checks that the store has the shard.
// Either kind of read fails with a SealedError once the replica is sealed.
func (h *Host) Read(ctx context.Context, shard uint32, stale bool) error {
	switch s, ok := h.StatusOf(shard); {
	case !ok:
		return ErrNoReplica
	case s.Split.Sealed:
		return &SealedError{Shard: shard, Version: s.Split.Version}
	case stale:
		return nil
	}
	ch := make(chan error, 1)
	err := h.mail.read(func(c *Core) {
		if ctx.Err() == nil {
			c.ReadIndex(shard, func(err error) { ch <- err })
		}
	})
	if err != nil {
		return err
	}
	return await(ctx, ch)
}

// Alive returns when the loop has run once more. The store's lease is renewed only on this proof of liveness.
func (h *Host) Alive(ctx context.Context) error {
	return h.callAndWait(ctx, func(_ *Core, done func(error)) { done(nil) })
}

// callAndWait runs fn on the loop and returns the error that fn passes to done, or ctx's error if ctx ends first.
func (h *Host) callAndWait(ctx context.Context, fn func(c *Core, done func(error))) error {
	ch := make(chan error, 1)
	if !h.mail.call(func(c *Core) { fn(c, func(err error) { ch <- err }) }) {
		return ErrStopped
	}
	return await(ctx, ch)
}

func await(ctx context.Context, ch <-chan error) error {
	select {
	case err := <-ch:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Receive queues a peer's frame for the loop. A frame addressed to another store is dropped.
func (h *Host) Receive(f Frame) {
	if f.To != h.cfg.Store {
		return
	}
	arrived := time.Now()
	h.mail.frame(func(c *Core) {
		for _, m := range f.Messages {
			c.Step(f.From, m)
			c.router.noteContact(f.From, m, arrived)
		}
	})
}

// LeaseHeld and HigherEpoch report the control plane's response to a lease request; see the Core methods of the same
// names.
func (h *Host) LeaseHeld(shard uint32, term uint64) {
	h.mail.call(func(c *Core) { c.LeaseHeld(shard, term) })
}

func (h *Host) HigherEpoch(shard uint32, epoch uint64) {
	h.mail.call(func(c *Core) { c.HigherEpoch(shard, epoch) })
}

// TransferLeader starts a leadership transfer; see Core.TransferLeader.
func (h *Host) TransferLeader(shard uint32, id uint64) {
	h.mail.call(func(c *Core) { c.TransferLeader(shard, id) })
}

// Status returns the status of every replica as of its last turn, sorted by shard.
func (h *Host) Status() []Status {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return slices.SortedFunc(maps.Values(h.statuses), func(a, b Status) int { return cmp.Compare(a.Shard, b.Shard) })
}

// StatusOf returns the status of one shard's replica as of its last turn.
func (h *Host) StatusOf(shard uint32) (Status, bool) {
	h.mu.RLock()
	defer h.mu.RUnlock()
	s, ok := h.statuses[shard]
	return s, ok
}

// Counters returns the counters as of the last turn.
func (h *Host) Counters() Counters {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return h.counters
}

// Run runs the replicas until ctx ends. It then finishes the commands in flight and rejects the rest. It may be called
// only once. An error means that the store can no longer be trusted, and the process should exit.
func (h *Host) Run(ctx context.Context) error {
	watching, unwatch := context.WithCancel(ctx)
	engine := h.core.engine
	var g errgroup.Group
	g.Go(h.waitForSyncs)
	g.Go(h.doImports)
	for range runtime.GOMAXPROCS(0) {
		g.Go(func() error {
			h.pool.work(h.runApply)
			return nil
		})
	}
	g.Go(func() error { return h.watchPressure(watching, engine) })
	g.Go(func() error {
		defer unwatch()
		defer close(h.syncs)
		defer close(h.imports)
		defer h.failPending()
		defer h.pool.close()
		return h.loop(ctx)
	})
	return g.Wait()
}

// SyncAge returns how long the current sync has been pending, or 0 if there is none.
func (h *Host) SyncAge() time.Duration {
	since := h.syncing.Load()
	if since == 0 {
		return 0
	}
	return time.Since(h.began) - time.Duration(since)
}

// waitForSyncs waits for each turn's sync, in order. It passes errors to the loop, which reports them.
func (h *Host) waitForSyncs() error {
	for turn := range h.syncs {
		began := time.Now()
		h.syncing.Store(int64(began.Sub(h.began)) + 1)
		err := turn.Wait()
		h.syncing.Store(0)
		if h.cfg.Hooks.Sync != nil {
			h.cfg.Hooks.Sync(time.Since(began))
		}
		h.durable <- synced{turn.Seq, err}
	}
	return nil
}
