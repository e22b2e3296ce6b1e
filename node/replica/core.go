package replica

import (
	"crypto/rand"
	"fmt"
	"math"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/store"
)

// Core holds the replicas of one store as a deterministic state machine. Its methods record inputs, and Turn processes
// everything recorded since the previous turn. Host drives it in production, and simulations drive it directly.
//
// A Core must be used by one goroutine at a time. Given the same inputs it behaves the same way, except for raft's
// random election timeouts.
type Core struct {
	cfg    Config
	engine store.Engine

	// These are the parts that wire connects. Each uses only parts that are listed before it.
	replicas  replicaSet
	out       outbox
	admission admission
	proposer  proposer
	reader    readIndexer
	elections elections
	leaders   leaders
	members   reconfigurer
	retention retention
	snapshots snapshotter
	splits    splitter
	router    router
	applier   applier
	remover   remover

	seq uint64
	// batch is kept for the next turn if it is still empty. Most turns write nothing, and a new batch is expensive.
	batch store.Batch
	// unsynced are the turns that are waiting for their sync, oldest first.
	unsynced []unsynced
	// hasSynced is set if a sync has ended since the last tick.
	hasSynced bool
}

// wire gives each part its dependencies.
func (c *Core) wire() {
	cfg, replicas, out, suspects := &c.cfg, &c.replicas, &c.out, suspects{}
	c.replicas = replicaSet{byID: map[uint32]*replica{}}
	c.admission = admission{cfg: cfg, replicas: replicas, sheddableCapacity: math.MaxInt}
	c.proposer = proposer{cfg: cfg, replicas: replicas, out: out, admission: &c.admission}
	c.reader = readIndexer{cfg: cfg, out: out}
	c.elections = elections{replicas: replicas, suspects: suspects}
	c.leaders = leaders{replicas: replicas, out: out, proposer: &c.proposer, reader: &c.reader, elections: &c.elections}
	c.members = reconfigurer{replicas: replicas, out: out, suspects: suspects}
	c.retention = retention{cfg: cfg, replicas: replicas, counters: &out.counters, suspects: suspects}
	c.snapshots = snapshotter{cfg: cfg, replicas: replicas, out: out, installs: map[uint32]bool{}}
	c.splits = splitter{cfg: cfg, engine: c.engine, replicas: replicas, out: out, proposer: &c.proposer, reader: &c.reader}
	c.router = router{cfg: cfg, replicas: replicas, out: out, snapshots: &c.snapshots}
	c.applier = applier{
		cfg: cfg, engine: c.engine, replicas: replicas, out: out, leaders: &c.leaders, retention: &c.retention, splits: &c.splits,
	}
	c.remover = remover{engine: c.engine, out: out, snapshots: &c.snapshots}
}

type unsynced struct {
	seq uint64
	// tick is the Core's tick count when the turn ran.
	tick      int
	responses []responses
	// The sync makes tombstones durable and allows installs to begin.
	tombstones []*removal
	installs   []*replica
}

// responses are messages of a replica that may be released once their turn is durable.
type responses struct {
	replica  *replica
	messages []*raftpb.Message
}

// New returns a Core for the replicas that Load returned. A group with one voter campaigns in the first turn.
func New(cfg Config, engine store.Engine, replicas []ReplicaState) (_ *Core, err error) {
	defer recoverStorageError(&err)
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	c := &Core{cfg: cfg.withDefaults(), engine: engine}
	c.wire()
	if _, err := rand.Read(c.reader.nonce[:]); err != nil {
		return nil, fmt.Errorf("open replicas: %w", err)
	}
	for _, s := range replicas {
		if c.replicas.byID[s.Shard] != nil {
			return nil, fmt.Errorf("open replicas: shard %d is listed twice", s.Shard)
		}
		r, err := openReplica(&c.cfg, c.engine, &c.snapshots.sending, s)
		if err != nil {
			return nil, fmt.Errorf("open replica of shard %d: %w", s.Shard, err)
		}
		c.replicas.add(r)
	}
	return c, nil
}

// Step processes a raft message from the store named from. A message that is not addressed to a local replica, or that
// this version cannot use, is dropped as if the network had lost it.
func (c *Core) Step(from string, m PeerMessage) {
	defer c.out.noteStorageError()
	r := c.replicas.byID[m.Shard]
	if r == nil {
		c.splits.keepForChild(from, m)
		return
	}
	if m.Message.GetTo() != r.id || m.Message.GetType() == raftpb.MsgSnap || !c.router.acceptsSender(r, from, m.Message) {
		return
	}
	if c.cfg.Faults.NoFencing && m.Message.GetTerm() != r.hard.term && m.Message.GetTerm() != 0 {
		if r.lead != nil && m.Message.GetTerm() > r.hard.term {
			return
		}
		m.Message.Term = new(max(m.Message.GetTerm(), r.hard.term))
	}
	switch m.Message.GetType() {
	case raftpb.MsgReadIndex:
		if r.onlyVoter() && (r.lead == nil || !r.lead.established) {
			return // raft would respond to a learner at once, with a commit index that may not be recovered yet
		}
		if r.lead != nil && !r.isLearner(m.Message.GetFrom()) {
			r.lead.noteRead(m.Message.GetFrom())
			c.reader.report(r)
		}
	case raftpb.MsgApp:
		if len(m.Message.GetEntries()) == 0 && c.isSyncOverdue() {
			// The leader repeats these until it has a response, which takes a sync each. They would use up the turns in flight, and the
			// leader would step down for lack of responses to its heartbeats.
			return
		}
	case raftpb.MsgTimeoutNow:
		r.takeOver = takeOver{request: m.Message, at: c.leaders.ticks}
	}
	r.backlog.noteMessage(m.Message)
	// An error means that raft dropped the message, which it may.
	_ = r.node.Step(m.Message)
	c.replicas.markDirty(r)
}

// SyncDone reports that turn seq is durable. Turns must be reported in order.
func (c *Core) SyncDone(seq uint64) {
	defer c.out.noteStorageError()
	if len(c.unsynced) == 0 || c.unsynced[0].seq != seq {
		panic(fmt.Sprintf("replica: sync of turn %d reported out of order", seq))
	}
	done := c.unsynced[0]
	c.unsynced = slices.Delete(c.unsynced, 0, 1)
	c.hasSynced = true
	for _, gone := range done.tombstones {
		gone.durable = true
	}
	for _, r := range done.installs {
		c.snapshots.requestInstall(r)
	}
	for _, rs := range done.responses {
		c.router.release(rs)
	}
}

// Tick advances time by TickInterval for the replicas that need it.
func (c *Core) Tick() {
	defer c.out.noteStorageError()
	c.leaders.ticks++
	// Each sync that ends allows one tick. A slow disk under steady load always has an overdue sync, and without ticks its store would
	// never repeat a failed election or send a heartbeat.
	isRaftPaused := c.isSyncOverdue() && !c.hasSynced
	c.hasSynced = false
	for _, r := range c.replicas.all {
		if r.needsTick() {
			r.tick(isRaftPaused)
			c.members.tick(r)
			c.retention.tickCatchUps(r)
			c.replicas.markDirty(r)
		}
	}
	c.snapshots.prioritize()
}

// isSyncOverdue reports whether the store's disk is stalled, which pauses raft's timers. Such a store cannot win an election, and
// if the other disks stall too, its timeouts would only depose leaders that are as good as any.
func (c *Core) isSyncOverdue() bool {
	return len(c.unsynced) > 0 && c.leaders.ticks-c.unsynced[0].tick > overdueSyncTicks
}

// NeedsTick reports whether any replica needs Tick to be called. It is false if every group has a single voter with an
// established leadership and a recorded lease.
func (c *Core) NeedsTick() bool { return slices.ContainsFunc(c.replicas.all, (*replica).needsTick) }

// InFlight returns the number of turns that are waiting for their syncs.
func (c *Core) InFlight() int { return len(c.unsynced) }

// HasWork reports whether a turn would do anything.
func (c *Core) HasWork() bool {
	out := &c.out.next
	return len(c.replicas.dirty) > 0 || len(out.Results) > 0 || len(out.Frames) > 0 || len(out.Events) > 0 ||
		len(out.Snapshots) > 0 || len(out.Installs) > 0 || len(out.Aborts) > 0 ||
		c.remover.hasWork() || c.out.broken != nil
}

// Counters returns the current counters.
func (c *Core) Counters() Counters { return c.out.counters }

// Turn processes the inputs since the previous turn and commits the resulting writes as one batch. stampMS is the time
// on the node's disciplined clock. An error means that the engine failed or a log is inconsistent: the Core must not
// be used again and the process should exit.
func (c *Core) Turn(stampMS int64) (turn Turn, err error) {
	defer recoverStorageError(&err)
	if c.out.broken != nil {
		return Turn{}, c.out.broken
	}
	c.seq++
	c.admission.nowMS = stampMS
	c.out.counters.Turns++
	work := c.replicas.takeDirty()
	c.admission.shareTurn()
	if c.batch == nil {
		c.batch = c.engine.NewBatch()
	}
	w := newWrite(c.engine, c.batch, &c.cfg.Faults)
	w.stampMS = stampMS
	for _, r := range work {
		r.dirty = false
		if err := c.drive(r, w); err != nil {
			return Turn{}, fmt.Errorf("turn of shard %d: %w", r.shard, err)
		}
	}
	c.retention.truncateLogs(w.batch)
	if err := c.remover.advance(w); err != nil {
		return Turn{}, err
	}
	wrote := w.batch.Len() > 0
	wait, err := c.commit(w)
	if err != nil {
		return Turn{}, fmt.Errorf("commit turn: %w", err)
	}
	for _, r := range work {
		r.committed()
		c.applier.scheduleBacklog(r)
	}
	for _, born := range w.births {
		if err := c.startChildren(born); err != nil {
			return Turn{}, err
		}
	}
	c.members.finishDrain()
	turn, c.out.next = c.out.next, Turn{}
	turn.Seq, turn.Wait, turn.Wrote, turn.More = c.seq, wait, wrote || wait != nil, len(c.replicas.dirty) > 0
	return turn, nil
}

// drive runs one replica's part of a turn. It proposes and handles raft's output until there is none left or maxPasses
// is reached.
func (c *Core) drive(r *replica, w *write) error {
	if err := c.splits.follow(r, w); err != nil {
		return err
	}
	if r.campaignIn == 0 {
		r.campaign()
	}
	if r.deferredAppend != nil {
		c.appendLog(r, r.deferredAppend, w)
		r.deferredAppend = nil
	}
	if err := c.applier.applyWaiting(r, w); err != nil {
		return err
	}
	r.offerSnapshot()
	r.queue.sheddable.stamp(w.stampMS)
	for pass := 0; pass < maxPasses && !r.awaitsApply(); pass++ {
		if r.lead != nil {
			c.leaders.advanceLease(r)
			r.advanceTransfer()
			c.members.advance(r)
			c.members.advanceDrain(r)
			if !r.hasResults {
				c.proposer.proposeNext(r, w.stampMS)
			}
		}
		c.reader.request(r)
		if r.installing != nil || !r.node.HasReady() {
			break
		}
		if err := c.handle(r, r.node.Ready(), w); err != nil {
			return err
		}
	}
	c.reader.release(r)
	c.snapshots.refuseUnwanted(r)
	if r.hasResults && r.queue.len() > 0 || r.installing == nil && !r.awaitsApply() && r.node.HasReady() {
		c.replicas.markDirty(r)
	}
	// Nothing is written to a snapshot's span during its installation, except that an applied index must be written
	// together with the identity that belongs to it.
	if r.identityDirty && (r.installing == nil || r.appliedDirty) {
		r.identityDirty = false
		// This bypasses the recorder: the row holds the replica's own id, and the hash chain must be equal on all
		// replicas.
		w.batch.Set(rowKey(r.shard, keys.KindConfState), encodeIdentity(r.identity))
	}
	if r.appliedDirty {
		r.appliedDirty = false
		w.setApplied(r.shard, r.applied)
	}
	if lc := r.split.copy; lc != nil && lc.unsaved {
		lc.save(w.batch)
	}
	if r.applying != nil {
		return nil
	}
	return w.flush(r.rows)
}

// handle processes one raft.Ready.
func (c *Core) handle(r *replica, rd raft.Ready, w *write) error {
	term := r.hard.term
	if !raft.IsEmptyHardState(rd.HardState) {
		r.noteHardState(rd, w.batch)
	}
	if rd.SoftState != nil {
		c.leaders.noteSoftState(r, *rd.SoftState)
	}
	var votes []*raftpb.Message
	for _, m := range rd.Messages {
		switch m.GetTo() {
		case raft.LocalAppendThread:
			if m.GetSnapshot() != nil {
				c.snapshots.beginInstall(r, m, w)
				continue
			}
			if r.hard.term != term || !repeatsAppend(m) {
				c.appendLog(r, m, w)
			}
		case raft.LocalApplyThread:
			r.backlog.add(m.Entries)
			if err := c.applier.applyWaiting(r, w); err != nil {
				return err
			}
		default:
			if m.GetType() == raftpb.MsgVote {
				// The responses to a vote request count for this term and this log, so both must be durable before it
				// is sent. Otherwise a vote for a candidacy before a crash could be counted for a different candidacy
				// after it.
				votes = append(votes, m)
				continue
			}
			c.router.send(r, m)
		}
	}
	if len(votes) > 0 {
		w.responses = append(w.responses, responses{replica: r, messages: votes})
	}
	for _, rs := range rd.ReadStates {
		r.reads.learn(rs, c.reader.nonce)
	}
	return nil
}

// appendLog appends m's entries to the log and defers its responses until the turn is synced.
func (c *Core) appendLog(r *replica, m *raftpb.Message, w *write) {
	if len(m.GetEntries()) > 0 {
		r.log.append(w.batch, m.GetEntries())
		r.locateInflight(m.GetEntries())
		r.keepCommit(m.GetEntries(), w.batch)
	}
	if len(m.GetResponses()) == 0 {
		return
	}
	rs := responses{replica: r, messages: m.GetResponses()}
	if c.cfg.Faults.ReplyBeforeSync {
		w.early = true
		c.router.release(rs)
		return
	}
	if r.appendsRelaxed(m.GetEntries()) {
		c.router.pass(rs)
		return
	}
	w.responses = append(w.responses, rs)
}

// recoverStorageError converts a storage error that raft panicked with back into an error.
func recoverStorageError(err *error) {
	switch p := recover().(type) {
	case nil:
	case *storageError:
		*err = p
	default:
		panic(p)
	}
}
