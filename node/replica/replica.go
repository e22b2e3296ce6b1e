package replica

import (
	"errors"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/store"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// Limits on raft's messages and buffers, which bound the memory that a group uses.
const (
	maxMessageBytes     = 256 << 10
	maxInflightMessages = 64
	maxInflightBytes    = 4 << 20
	maxUncommittedBytes = 16 << 20
	maxApplyingBytes    = 4 << 20
	// maxPasses limits how many raft.Ready values one replica handles per turn, and thus the size of the batch. The
	// rest waits for the next turn.
	maxPasses = 4
)

// replica is this store's member of one shard's raft group. It belongs to a Core and has no locks of its own.
type replica struct {
	shard  uint32
	id     uint64
	stores map[uint64]string
	// conf is the applied configuration, view is a copy that other goroutines may read, and gen is its placement
	// generation.
	conf *raftpb.ConfState
	view Conf
	gen  uint64

	node  *raft.RawNode
	log   *raftLog
	rows  *store.Shard
	state recorder

	machine Machine
	hard    hardState
	applied appliedState
	// everywhere is the highest index that is known to be on every replica of the group.
	everywhere uint64
	// dirty replicas take part in the next turn.
	dirty bool
	// gone is true once the replica has been removed.
	gone bool
	// appliedDirty is true if this turn must write the applied index.
	appliedDirty bool
	// identityDirty is true if this turn must write the identity: configuration, generation and stores.
	identityDirty bool

	soft raft.SoftState
	// lead is the current leadership, or nil if raft has not made this replica the leader.
	lead *leadership
	// floor is the highest epoch seen in the control plane: a leadership at or below it is given up.
	floor uint64
	// campaignIn counts down the ticks to the next campaign. It is negative if none is scheduled.
	campaignIn int
	// transferTicks counts down the ticks until a leadership transfer times out. It is 0 if none is in progress.
	transferTicks int
	takeOver      takeOver
	// candidacyIn counts down the StaggerIntervals to the next candidacy, and is 0 if none is scheduled.
	// candidacyTries is the number of attempts left, and voteWait the intervals for which the current one has waited
	// for votes. campaigned is true if this package started the candidacy, rather than raft's election timeout.
	candidacyIn, candidacyTries, voteWait int
	campaigned                            bool
	// skipTicks is how many ticks to withhold from raft, to align its heartbeats with those of the store's other
	// leaders.
	skipTicks int
	members   membership

	// incoming is a received snapshot, which raft has seen if isOffered is true. installing is one that is being installed.
	// deferredAppend is raft's append message that had to wait for the installation.
	incoming       *Received
	isOffered      bool
	installing     *installation
	deferredAppend *raftpb.Message

	backlog backlog
	// applying is the Apply that has left the loop, if any. It owns machine, rows and state.
	applying *Apply
	// verifying is true if the backlog must wait until the current turn is committed.
	verifying bool
	// hasResults is true if the current turn reports an entry that this leader proposed. The next entry is cut in the next turn, so
	// that it can include the reactions to those results.
	hasResults bool

	queue     queue
	inflight  *inflightEntry
	reads     reads
	tally     tally
	freshness freshness
	split     splitState
	hold      Hold
}

func openReplica(c *Core, s ReplicaState) (*replica, error) {
	r := &replica{
		shard: s.Shard, id: s.ID, stores: s.Stores, conf: s.conf, view: confOf(s.conf), gen: s.gen,
		log: s.log, rows: store.NewShard(c.engine, s.Shard, c.cfg.Cache), hard: s.hard, applied: s.applied, campaignIn: -1,
	}
	if r.onlyVoter() {
		r.campaignIn = 0
	}
	r.log.sending = &c.sending
	r.log.state = func() (position, *raftpb.ConfState) { return r.applied.position, r.conf }
	r.log.keepsTail = c.cfg.Faults.TruncateByIndexAlone
	r.state.rows = r.rows
	r.split.copy = s.copy
	if err := r.openMachine(c); err != nil {
		return nil, err
	}
	node, err := raft.NewRawNode(&raft.Config{
		ID:                        s.ID,
		ElectionTick:              electionTicks,
		HeartbeatTick:             heartbeatTicks,
		Storage:                   s.log,
		Applied:                   s.applied.index,
		AsyncStorageWrites:        true,
		MaxSizePerMsg:             maxMessageBytes,
		MaxCommittedSizePerReady:  maxApplyingBytes,
		MaxUncommittedEntriesSize: maxUncommittedBytes,
		MaxInflightMsgs:           maxInflightMessages,
		MaxInflightBytes:          maxInflightBytes,
		CheckQuorum:               true,
		PreVote:                   true,
		ReadOnlyOption:            raft.ReadOnlySafe,
		Logger:                    raftLogger{c.cfg.Logger.With("shard", s.Shard)},
		DisableProposalForwarding: true,
		StepDownOnRemoval:         true,
	})
	if err != nil {
		return nil, err
	}
	r.node = node
	return r, nil
}

// openMachine creates the replica's state machine from its rows.
func (r *replica) openMachine(c *Core) error {
	if err := guard(r.rows, func() { r.machine = c.cfg.OpenMachine(r.shard, r.rows) }); err != nil {
		return fmt.Errorf("open state machine: %w", err)
	}
	return nil
}

// onlyVoter reports whether the group has no other voter. Such a replica elects itself and needs no heartbeats.
func (r *replica) onlyVoter() bool {
	return len(r.conf.Voters) == 1 && r.conf.Voters[0] == r.id && len(r.conf.VotersOutgoing) == 0
}

func (r *replica) identity() identity {
	return identity{id: r.id, conf: r.conf, gen: r.gen, stores: r.stores}
}

func (r *replica) leads() bool { return r.lead != nil }

func (r *replica) notLeader() error {
	return &NotLeaderError{Shard: r.shard, Term: r.hard.term, Store: r.stores[r.soft.Lead]}
}

// stepLocal passes raft a response from its own storage. If the replica has meanwhile been removed from its group,
// raft returns ErrStepPeerNotFound and the message no longer matters.
func (r *replica) stepLocal(m *raftpb.Message) {
	if err := r.node.Step(m); err != nil && !errors.Is(err, raft.ErrStepPeerNotFound) {
		panic(fmt.Sprintf("replica: shard %d: raft rejected its local message %s: %v", r.shard, m.GetType(), err))
	}
}

// needsTick reports whether the replica currently has a timer running.
func (r *replica) needsTick() bool {
	if !r.onlyVoter() || len(r.conf.Learners) > 0 || r.changing() {
		return true
	}
	return r.lead == nil || !r.lead.established || r.lead.lease != leaseHeld || r.transferTicks > 0
}

func (r *replica) tick() {
	if r.skipTicks > 0 {
		r.skipTicks--
	} else {
		r.node.Tick()
	}
	if r.transferTicks > 0 {
		r.transferTicks--
	}
	if r.campaignIn > 0 {
		r.campaignIn--
	}
	if r.lead != nil {
		r.lead.ticks++
		r.noteLastSeen()
	}
	r.reads.tick()
	r.backlog.makeDue(r.hard.commit)
}

func (r *replica) campaign() {
	r.campaignIn = -1
	if r.lead != nil || !r.votes() {
		return
	}
	r.campaigned = true
	// This cannot fail: raft silently ignores a campaign that it does not allow.
	_ = r.node.Campaign()
}

// drive runs one replica's part of a turn. It proposes and handles raft's output until there is none left or maxPasses
// is reached.
func (c *Core) drive(r *replica, w *write) error {
	if err := c.followSplit(r, w); err != nil {
		return err
	}
	if r.campaignIn == 0 {
		r.campaign()
	}
	if r.deferredAppend != nil {
		c.appendLog(r, r.deferredAppend, w)
		r.deferredAppend = nil
	}
	if err := c.applyWaiting(r, w); err != nil {
		return err
	}
	r.offerSnapshot()
	r.queue.sheddable.stamp(w.stampMS)
	for pass := 0; pass < maxPasses && !r.awaitsApply(); pass++ {
		if r.lead != nil {
			c.advanceLease(r)
			c.advanceMembership(r)
			c.advanceDrain(r)
			if !r.hasResults {
				c.proposeNext(r, w.stampMS)
			}
		}
		c.requestReads(r)
		if r.installing != nil || !r.node.HasReady() {
			break
		}
		if err := c.handle(r, r.node.Ready(), w); err != nil {
			return err
		}
	}
	c.releaseReads(r)
	c.refuseUnwanted(r)
	if r.hasResults && r.queue.len() > 0 || r.installing == nil && !r.awaitsApply() && r.node.HasReady() {
		c.markDirty(r)
	}
	// Nothing is written to a snapshot's span during its installation, except that an applied index must be written
	// together with the identity that belongs to it.
	if r.identityDirty && (r.installing == nil || r.appliedDirty) {
		r.identityDirty = false
		// This bypasses the recorder: the row holds the replica's own id, and the hash chain must be equal on all
		// replicas.
		w.batch.Set(rowKey(r.shard, fsm.KindConfState), encodeIdentity(r.identity()))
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

// committed is called when the turn's batch is visible.
func (r *replica) committed() {
	r.verifying, r.hasResults = false, false
	if r.applying == nil {
		r.rows.Committed()
	}
	r.freshness.advance(r.applied.index)
}

// handle processes one raft.Ready.
func (c *Core) handle(r *replica, rd raft.Ready, w *write) error {
	term := r.hard.term
	if !raft.IsEmptyHardState(rd.HardState) {
		c.noteHardState(r, rd, w.batch)
	}
	if rd.SoftState != nil {
		c.noteSoftState(r, *rd.SoftState)
	}
	var votes []*raftpb.Message
	for _, m := range rd.Messages {
		switch m.GetTo() {
		case raft.LocalAppendThread:
			if m.GetSnapshot() != nil {
				c.beginInstall(r, m, w)
				continue
			}
			if r.hard.term != term || !repeatsAppend(m) {
				c.appendLog(r, m, w)
			}
		case raft.LocalApplyThread:
			r.backlog.add(m.Entries)
			if err := c.applyWaiting(r, w); err != nil {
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
			c.send(r, m)
		}
	}
	if len(votes) > 0 {
		w.responses = append(w.responses, responses{replica: r, messages: votes})
	}
	for _, rs := range rd.ReadStates {
		r.reads.learn(rs, c.nonce)
	}
	return nil
}

// repeatsAppend reports whether m only asks again to be notified of an append whose sync is pending. Raft does that when followers
// commit an entry before the leader's own sync ends. Within one term the first notification is enough, which saves a sync.
func repeatsAppend(m *raftpb.Message) bool {
	return len(m.Entries) == 0 && len(m.Responses) == 1 && m.Responses[0].GetType() == raftpb.MsgStorageAppendResp
}

// noteHardState writes the hard state if the term or vote changed. A new commit index alone is not written, because it
// can be recovered; keepCommit handles the exception.
//
// The commit index that comes with a snapshot is ignored. It says nothing about the old log, which stays on disk until
// the snapshot is installed and whose tail may never have been committed. After a crash before the installation, that
// tail must not appear committed.
func (c *Core) noteHardState(r *replica, rd raft.Ready, b store.Batch) {
	was, hs := r.hard, rd.HardState
	r.hard = hardState{term: hs.GetTerm(), vote: hs.GetVote(), commit: hs.GetCommit()}
	if !raft.IsEmptySnap(rd.Snapshot) {
		r.hard.commit = was.commit
	}
	if was.term != r.hard.term || was.vote != r.hard.vote {
		b.Set(rowKey(r.shard, fsm.KindHardState), encodeHardState(r.hard))
	}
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
		c.release(rs)
		return
	}
	if r.appendsRelaxed(m.GetEntries()) {
		c.pass(rs)
		return
	}
	w.responses = append(w.responses, rs)
}

// keepCommit writes the commit index together with entries that change the configuration. The leader has applied the
// previous change by then, and the commit index sent with the entries covers it. Raft uses the applied configuration,
// and does not let a replica campaign while it knows of a committed change that it has not applied. A replica that has
// this change must therefore still know after a crash that the previous one is committed, or an obsolete majority
// could elect it.
func (r *replica) keepCommit(entries []*raftpb.Entry, b store.Batch) {
	for _, e := range entries {
		if e.GetType() != raftpb.EntryNormal {
			b.Set(rowKey(r.shard, fsm.KindHardState), encodeHardState(r.hard))
			return
		}
	}
}

// send adds a message to the frame for its recipient's store.
func (c *Core) send(r *replica, m *raftpb.Message) {
	to, ok := r.stores[m.GetTo()]
	if m.GetType() == raftpb.MsgSnap {
		c.requestSnapshot(r, m, to)
		return
	}
	if !ok || r.canDrop(m) {
		return
	}
	r.stampHeartbeat(m)
	if announcement := r.takeAnnouncementFor(m); announcement != nil {
		c.addToFrame(to, PeerMessage{Shard: r.shard, Message: announcement})
	}
	c.addToFrame(to, PeerMessage{Shard: r.shard, Message: m})
}

func (c *Core) addToFrame(to string, m PeerMessage) {
	at := slices.IndexFunc(c.out.Frames, func(f Frame) bool { return f.To == to })
	if at < 0 {
		at = len(c.out.Frames)
		c.out.Frames = append(c.out.Frames, Frame{To: to, From: c.cfg.Store})
	}
	f := &c.out.Frames[at]
	f.Messages = append(f.Messages, m)
}
