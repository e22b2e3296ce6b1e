package replica

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"math"
	"slices"

	"github.com/carillon-scheduler/carillon/store"
	"go.etcd.io/raft/v3/raftpb"
)

// Core holds the replicas of one store as a deterministic state machine. Its methods record inputs, and Turn processes
// everything recorded since the previous turn. Host drives it in production, and simulations drive it directly.
//
// A Core must be used by one goroutine at a time. Given the same inputs it behaves the same way, except for raft's
// random election timeouts.
type Core struct {
	cfg    Config
	engine store.Engine
	byID   map[uint32]*replica
	// all is sorted by shard.
	all   []*replica
	dirty []*replica

	seq uint64
	// batch is kept for the next turn if it is still empty. Most turns write nothing, and a new batch is expensive.
	batch store.Batch
	// unsynced are the turns that are waiting for their sync, oldest first.
	unsynced []unsynced
	out      Turn
	readSeq  uint64
	stopping bool
	// ticks counts the ticks since the start.
	ticks int
	// nowMS is the timestamp of the last turn.
	nowMS int64
	// stalls is updated by Awake. If Awake is never called, no stall is detected.
	stalls stallDetector
	// acceptedMS is the timestamp of the last turn that found accepted work in a queue.
	acceptedMS int64
	// sheddableShare is how many bytes of new work one shard's entry may hold in this turn.
	sheddableShare int
	// sheddableCapacity is how many more bytes of new work all shards together may admit until the next SetRoom.
	sheddableCapacity int
	// reserve is how many more bytes of urgent work may be admitted until then, regardless of sheddableCapacity. Both
	// are negative when overdrawn.
	reserve int
	// reserveFirst selects the replica that is offered the reserve first. It advances with each SetRoom.
	reserveFirst int
	// queuedBytes is the size of the commands in all queues.
	queuedBytes int
	counters    Counters
	// worked are the replicas that took part in the last turn.
	worked []*replica
	// setVersion is incremented whenever a replica is added or removed.
	setVersion uint64
	// nonce distinguishes this process's read index requests from those made before a restart.
	nonce [8]byte

	// suspects are the stores that are suspected to be dead or stuck.
	suspects map[string]bool
	// scheduledCandidacies is the number of replicas that are waiting to start a staggered candidacy.
	scheduledCandidacies int
	// draining is true once leaderships are being handed over. The callbacks in drained run when none is left.
	draining bool
	drained  []func(error)
	removals []*removal
	// sending tracks the one outgoing snapshot. installs holds the shards whose snapshots are being installed.
	sending  sendGate
	installs map[uint32]bool
	// isDiskLow is true while the disk is at its reserve.
	isDiskLow bool
	// broken is a fatal error that occurred between turns. Turn returns it.
	broken error
}

type unsynced struct {
	seq       uint64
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
	c := &Core{
		cfg: cfg.withDefaults(), engine: engine, byID: make(map[uint32]*replica, len(replicas)),
		suspects: make(map[string]bool), installs: make(map[uint32]bool), sheddableCapacity: math.MaxInt,
	}
	if _, err := rand.Read(c.nonce[:]); err != nil {
		return nil, fmt.Errorf("open replicas: %w", err)
	}
	for _, s := range replicas {
		if c.byID[s.Shard] != nil {
			return nil, fmt.Errorf("open replicas: shard %d is listed twice", s.Shard)
		}
		r, err := openReplica(c, s)
		if err != nil {
			return nil, fmt.Errorf("open replica of shard %d: %w", s.Shard, err)
		}
		c.byID[s.Shard] = r
		c.all = append(c.all, r)
		c.markDirty(r)
	}
	slices.SortFunc(c.all, byShard)
	return c, nil
}

func byShard(a, b *replica) int { return cmp.Compare(a.shard, b.shard) }

// Propose queues a command for the next entry of its shard. The outcome is delivered in a later turn's Results.
func (c *Core) Propose(p Proposal) {
	r := c.byID[p.Shard]
	if p.Encoded == nil {
		encoded, err := p.Command.MarshalVT()
		if err != nil {
			c.refuse(p, fmt.Errorf("encode command: %w", err))
			return
		}
		p.Encoded = encoded
	}
	switch {
	case r == nil:
		c.refuse(p, ErrNoReplica)
	case c.stopping:
		c.refuse(p, ErrStopped)
	case len(p.Encoded) > MaxCommandBytes:
		c.refuse(p, ErrTooLarge)
	case r.refusesAsSealed(p):
		c.refuseAsSealed(r, p)
	case !r.leads():
		c.refuse(p, r.notLeader())
	case p.Command.GetSealSplit() != nil && !r.canProposeSeal(p.Command.SealSplit.Split):
		c.refuse(p, ErrSealNotReady)
	case !c.enqueue(r, p):
		c.counters.Shed++
		c.refuse(p, ErrOverloaded)
	default:
		c.queuedBytes += len(p.Encoded)
		c.markDirty(r)
	}
}

// enqueue adds a proposal to its lane, and reports whether there was capacity for it.
func (c *Core) enqueue(r *replica, p Proposal) bool {
	if p.isPlannedClaim() {
		return r.queue.push(p, 0, math.MaxInt, math.MaxInt, c.nowMS)
	}
	maxDelay, capacity := c.cfg.maxDelay(p.Command), c.cfg.StoreQueueBytes-c.queuedBytes
	if maxDelay > 0 {
		capacity -= c.cfg.StoreQueueBytes / reservedDivisor
	}
	isReserved := c.hasReserve(maxDelay)
	if isReserved {
		maxDelay = 0
	}
	if len(p.Encoded) > capacity || !r.queue.push(p, maxDelay, c.cfg.QueueCommands, c.cfg.laneBytes(len(c.all)), c.nowMS) {
		return false
	}
	if isReserved {
		c.spendReserve(p)
	}
	return true
}

// ReadIndex starts a linearizable read. It calls done, through a later turn's Results, once the applied state includes
// everything acknowledged before the call. A follower forwards the request to its leader, and fails with a
// NotLeaderError if no response arrives in time. A sealed shard fails with a SealedError.
func (c *Core) ReadIndex(shard uint32, done func(error)) {
	r := c.byID[shard]
	switch {
	case r == nil:
		c.deliverDone(done, ErrNoReplica)
	case c.stopping:
		c.deliverDone(done, ErrStopped)
	case c.refusalOfReads(r) != nil:
		c.deliverDone(done, c.refusalOfReads(r))
	case !r.leads() && r.onlyVoter():
		c.deliverDone(done, r.notLeader())
	case r.reads.count() >= maxWaitingReads:
		c.deliverDone(done, ErrOverloaded)
	default:
		r.reads.pending = append(r.reads.pending, done)
		c.markDirty(r)
	}
}

// Step processes a raft message from the store named from. A message that is not addressed to a local replica, or that
// this version cannot use, is dropped as if the network had lost it.
func (c *Core) Step(from string, m PeerMessage) {
	defer c.noteStorageError()
	r := c.byID[m.Shard]
	if r == nil {
		c.keepForChild(from, m)
		return
	}
	if m.Message.GetTo() != r.id || m.Message.GetType() == raftpb.MsgSnap || !c.acceptsSender(r, from, m.Message) {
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
		}
	case raftpb.MsgTimeoutNow:
		r.takeOver = takeOver{request: m.Message, at: c.ticks}
	}
	r.backlog.noteMessage(m.Message)
	// An error means that raft dropped the message, which it may.
	_ = r.node.Step(m.Message)
	c.markDirty(r)
}

// SyncDone reports that turn seq is durable. Turns must be reported in order.
func (c *Core) SyncDone(seq uint64) {
	defer c.noteStorageError()
	if len(c.unsynced) == 0 || c.unsynced[0].seq != seq {
		panic(fmt.Sprintf("replica: sync of turn %d reported out of order", seq))
	}
	done := c.unsynced[0]
	c.unsynced = slices.Delete(c.unsynced, 0, 1)
	for _, gone := range done.tombstones {
		gone.durable = true
	}
	for _, r := range done.installs {
		if r.gone {
			delete(c.installs, r.shard)
			c.out.Aborts = append(c.out.Aborts, r.installing.got.rows)
			continue
		}
		c.out.Installs = append(c.out.Installs, Install{Shard: r.shard, Rows: r.installing.got.rows})
	}
	for _, rs := range done.responses {
		c.release(rs)
	}
}

// release delivers messages that were waiting for a sync, unless their replica has been removed.
func (c *Core) release(rs responses) {
	if !rs.replica.gone {
		c.pass(rs)
		c.markDirty(rs.replica)
	}
}

// pass delivers messages immediately, to the local replica or to its peers.
func (c *Core) pass(rs responses) {
	for _, m := range rs.messages {
		if m.GetTo() == rs.replica.id {
			rs.replica.stepLocal(m)
		} else {
			c.send(rs.replica, m)
		}
	}
}

// Tick advances time by TickInterval for the replicas that need it.
func (c *Core) Tick() {
	defer c.noteStorageError()
	c.ticks++
	for _, r := range c.all {
		if r.needsTick() {
			r.tick()
			c.tickMembership(r)
			c.tickCatchUps(r)
			c.markDirty(r)
		}
	}
	c.orderSnapshots()
}

// NeedsTick reports whether any replica needs Tick to be called. It is false if every group has a single voter with an
// established leadership and a recorded lease.
func (c *Core) NeedsTick() bool { return slices.ContainsFunc(c.all, (*replica).needsTick) }

// TransferLeader transfers the shard's leadership to replica id, if that is a voter and its store is not suspected.
// Commands stay queued until the transfer completes or an election timeout has passed.
func (c *Core) TransferLeader(shard uint32, id uint64) {
	defer c.noteStorageError()
	r := c.byID[shard]
	if r != nil && r.leads() && id != r.id && slices.Contains(r.conf.GetVoters(), id) && !c.suspects[r.stores[id]] {
		c.transfer(r, id)
	}
}

// InFlight returns the number of turns that are waiting for their syncs.
func (c *Core) InFlight() int { return len(c.unsynced) }

// HasWork reports whether a turn would do anything.
func (c *Core) HasWork() bool {
	out := &c.out
	return len(c.dirty) > 0 || len(out.Results) > 0 || len(out.Frames) > 0 || len(out.Events) > 0 ||
		len(out.Snapshots) > 0 || len(out.Installs) > 0 || len(out.Aborts) > 0 ||
		c.removalsWait() || c.broken != nil
}

// Counters returns the current counters.
func (c *Core) Counters() Counters { return c.counters }

// markDirty includes r in the next turn.
func (c *Core) markDirty(r *replica) {
	if !r.dirty {
		r.dirty = true
		c.dirty = append(c.dirty, r)
	}
}

// Turn processes the inputs since the previous turn and commits the resulting writes as one batch. stampMS is the time
// on the node's disciplined clock. An error means that the engine failed or a log is inconsistent: the Core must not
// be used again and the process should exit.
func (c *Core) Turn(stampMS int64) (turn Turn, err error) {
	defer recoverStorageError(&err)
	if c.broken != nil {
		return Turn{}, c.broken
	}
	c.seq++
	c.nowMS = stampMS
	c.counters.Turns++
	work := c.dirty
	c.dirty, c.worked = c.worked[:0], work
	slices.SortFunc(work, byShard)
	c.shareTurn()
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
	c.truncateLogs(w.batch)
	if err := c.driveRemovals(w); err != nil {
		return Turn{}, err
	}
	wrote := w.batch.Len() > 0
	wait, err := c.commit(w)
	if err != nil {
		return Turn{}, fmt.Errorf("commit turn: %w", err)
	}
	for _, r := range work {
		r.committed()
		c.scheduleBacklog(r)
	}
	for _, born := range w.births {
		if err := c.startChildren(born); err != nil {
			return Turn{}, err
		}
	}
	c.finishDrain()
	turn, c.out = c.out, Turn{}
	turn.Seq, turn.Wait, turn.Wrote, turn.More = c.seq, wait, wrote || wait != nil, len(c.dirty) > 0
	return turn, nil
}

// shareTurn divides a turn's budget for new work among the shards that have some queued.
func (c *Core) shareTurn() {
	shards := 0
	for _, r := range c.all {
		if len(r.queue.accepted.waiting) > 0 {
			c.acceptedMS = c.nowMS
		}
		if len(r.queue.sheddable.waiting) > 0 {
			shards++
		}
	}
	bytes := sheddableTurnBytes
	if c.nowMS-c.acceptedMS > quietMS {
		bytes = sheddableOnlyTurnBytes
	}
	c.sheddableShare = min(bytes, c.sheddableCapacity) / max(1, shards)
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

// noteStorageError is recoverStorageError for methods called between turns, in which raft may read the log to send
// entries to a peer. It saves the error, and the next turn fails with it.
func (c *Core) noteStorageError() {
	switch p := recover().(type) {
	case nil:
	case *storageError:
		if c.broken == nil {
			c.broken = p
		}
	default:
		panic(p)
	}
}

func (c *Core) refuse(p Proposal, err error) {
	c.counters.Refused++
	c.out.Results = append(c.out.Results, Delivery{done: p.Done, err: err})
}

func (c *Core) deliverDone(done func(error), err error) {
	c.out.Results = append(c.out.Results, Delivery{read: done, err: err})
}
