package replica

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/store"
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

// replica is this store's member of one shard's raft group. It belongs to a replicaSet and has no locks of its own.
type replica struct {
	shard uint32
	// identity holds the applied configuration. view is a copy of that which other goroutines may read.
	identity
	view Conf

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
	// transferTo is the target of a transfer that waits for the entry in flight, or raft.None.
	transferTo uint64
	takeOver   takeOver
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

func openReplica(cfg *Config, engine store.Engine, sending *sendGate, s ReplicaState) (*replica, error) {
	r := &replica{
		shard: s.Shard, identity: identity{id: s.ID, conf: s.conf, gen: s.gen, stores: s.Stores}, view: confOf(s.conf),
		log: s.log, rows: store.NewShard(engine, s.Shard, cfg.Cache), hard: s.hard, applied: s.applied, campaignIn: -1,
	}
	if r.onlyVoter() {
		r.campaignIn = 0
	}
	r.log.sending = sending
	r.log.state = func() (position, *raftpb.ConfState) { return r.applied.position, r.conf }
	r.log.keepsTail = cfg.Faults.TruncateByIndexAlone
	r.state.rows = r.rows
	r.split.copy = s.copy
	if err := r.openMachine(cfg); err != nil {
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
		Logger:                    raftLogger{cfg.Logger.With("shard", s.Shard)},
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
func (r *replica) openMachine(cfg *Config) error {
	if err := guard(r.rows, func() { r.machine = cfg.OpenMachine(r.shard, r.rows) }); err != nil {
		return fmt.Errorf("open state machine: %w", err)
	}
	return nil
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

func (r *replica) tick(isRaftPaused bool) {
	switch {
	case isRaftPaused:
	case r.skipTicks > 0:
		r.skipTicks--
	default:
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

// committed is called when the turn's batch is visible.
func (r *replica) committed() {
	r.verifying, r.hasResults = false, false
	if r.applying == nil {
		r.rows.Committed()
	}
	r.freshness.advance(r.applied.index)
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
func (r *replica) noteHardState(rd raft.Ready, b store.Batch) {
	was, hs := r.hard, rd.HardState
	r.hard = hardState{term: hs.GetTerm(), vote: hs.GetVote(), commit: hs.GetCommit()}
	if !raft.IsEmptySnap(rd.Snapshot) {
		r.hard.commit = was.commit
	}
	if was.term != r.hard.term || was.vote != r.hard.vote {
		b.Set(rowKey(r.shard, keys.KindHardState), encodeHardState(r.hard))
	}
}

// keepCommit writes the commit index together with entries that change the configuration. The leader has applied the
// previous change by then, and the commit index sent with the entries covers it. Raft uses the applied configuration,
// and does not let a replica campaign while it knows of a committed change that it has not applied. A replica that has
// this change must therefore still know after a crash that the previous one is committed, or an obsolete majority
// could elect it.
func (r *replica) keepCommit(entries []*raftpb.Entry, b store.Batch) {
	for _, e := range entries {
		if e.GetType() != raftpb.EntryNormal {
			b.Set(rowKey(r.shard, keys.KindHardState), encodeHardState(r.hard))
			return
		}
	}
}
