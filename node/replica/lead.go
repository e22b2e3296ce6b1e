package replica

import (
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// leaseState is the state of a leadership's record in the control plane.
type leaseState uint8

const (
	// leaseWaiting means that the lease has been requested. The leadership is not established until the response or a
	// timeout.
	leaseWaiting leaseState = iota
	leaseHeld
	// leaseNone means that the request timed out. The leader continues on raft's authority alone and keeps retrying.
	leaseNone
)

// maxFloor is the highest epoch that a replica's term can be raised to. Only a bug can reach it, and such a shard then
// stays without an established leader.
const maxFloor = 1 << 62

// leadership is one term in which raft made this replica the leader.
type leadership struct {
	term  uint64
	lease leaseState
	// ticks counts the ticks since the leadership began. requestedAt is its value at the last lease request.
	ticks, requestedAt int
	// nextYield is the value of ticks from which Core.Yield may start another transfer.
	nextYield int
	// lastSeen holds, for each replica, the last tick at which raft considered it active. Raft itself resets that flag
	// after every election timeout.
	lastSeen map[uint64]int
	// respondedAt holds, for each replica, when its last response to a heartbeat arrived.
	respondedAt map[uint64]time.Time
	// catchUps are the replicas that are being rebuilt from snapshots.
	catchUps []catchUp
	// startProposed and started are true once the LeaderStart entry is proposed and applied, respectively.
	startProposed, started bool
	// established is true once the leader serves requests.
	established   bool
	announcements announcements
	// stalls are the slow commits of this leadership.
	stalls  recentStalls
	commits slowWrites
}

// leaders begins, establishes and ends this store's leaderships.
type leaders struct {
	replicas  *replicaSet
	out       *outbox
	proposer  *proposer
	reader    *readIndexer
	elections *elections
	// ticks counts the ticks since the start.
	ticks int
}

// noteSoftState reacts to a change of raft's role or leader.
func (ls *leaders) noteSoftState(r *replica, s raft.SoftState) {
	r.soft = s
	switch {
	case s.Lead != raft.None:
		ls.elections.cancelCandidacy(r)
	case !r.campaigned && (s.RaftState == raft.StatePreCandidate || s.RaftState == raft.StateCandidate):
		ls.elections.retryCandidacy(r)
	}
	r.campaigned = false
	leads := s.RaftState == raft.StateLeader
	if r.lead != nil && (!leads || r.lead.term != r.hard.term) {
		ls.stepDown(r)
	}
	if leads && r.lead == nil {
		ls.takeLead(r)
	}
}

func (ls *leaders) takeLead(r *replica) {
	r.lead = &leadership{
		term: r.hard.term, lastSeen: map[uint64]int{}, respondedAt: map[uint64]time.Time{}, announcements: newAnnouncements(),
	}
	r.tally.ledTerms = append(r.tally.ledTerms, r.lead.term)
	r.members.reportedGen, r.members.changeIn, r.members.caughtUp, r.members.confirms = 0, 0, nil, 0
	r.campaignIn = -1
	r.skipTicks = (heartbeatTicks - ls.ticks%heartbeatTicks) % heartbeatTicks
	ls.out.counters.LeadershipsGained++
	if r.split.sealReported {
		r.lead.lease = leaseHeld // a sealed shard needs none
	}
	if r.lead.term <= r.floor {
		ls.giveUp(r)
		return
	}
	ls.out.emitLeadership(r, Event{Kind: LeaseWanted})
}

// stepDown ends this replica's leadership.
func (ls *leaders) stepDown(r *replica) {
	r.transferTo, r.transferTicks = raft.None, 0
	ls.stopServing(r, r.notLeader())
	if r.onlyVoter() && r.floor < maxFloor {
		r.campaignIn = campaignTicks
	}
}

// stopServing ends r's leadership, if any. Proposed commands fail as ambiguous, and queued commands and reads with err.
func (ls *leaders) stopServing(r *replica, err error) {
	ls.proposer.failInflight(r)
	ls.proposer.refuseQueue(r, err)
	ls.reader.fail(r, err)
	if r.lead != nil {
		ls.out.emitLeadership(r, Event{Kind: SteppedDown, WasEstablished: r.lead.established})
		r.lead = nil
	}
}

// giveUp makes raft abandon a leadership that a higher epoch has superseded. It raises the term to that epoch, so that
// the next leadership has a higher one. Raft has no method for this, so giveUp steps the response that a peer in that
// term would send.
func (ls *leaders) giveUp(r *replica) {
	term := max(min(r.floor, maxFloor), r.hard.term+1)
	// An error means that this replica is no longer in its group, and so does not lead.
	_ = r.node.Step(&raftpb.Message{Type: raftpb.MsgAppResp.Enum(), From: &r.id, To: &r.id, Term: &term})
	ls.replicas.markDirty(r)
}

// HigherEpoch reports that another store has recorded epoch for the shard in the control plane. A leadership whose
// term is at or below epoch ends in the next turn. If the replica is its group's only voter, it campaigns for a higher
// term after campaignTicks.
func (c *Core) HigherEpoch(shard uint32, epoch uint64) {
	r := c.replicas.byID[shard]
	if r == nil || epoch <= r.floor {
		return
	}
	r.floor = epoch
	if r.lead != nil && r.lead.term <= epoch {
		c.leaders.giveUp(r)
	}
}

// LeaseHeld reports that the control plane has recorded term as the shard's epoch.
func (c *Core) LeaseHeld(shard uint32, term uint64) {
	r := c.replicas.byID[shard]
	if r == nil || r.lead == nil || r.lead.term != term {
		return
	}
	r.lead.lease = leaseHeld
	c.leaders.establish(r)
	c.replicas.markDirty(r)
}

// advanceLease times out the wait for the control plane, and repeats the request until it succeeds.
func (ls *leaders) advanceLease(r *replica) {
	l := r.lead
	if l.lease == leaseWaiting && l.ticks >= leaseWaitTicks {
		l.lease = leaseNone
		ls.establish(r)
	}
	if l.lease == leaseNone && l.ticks-l.requestedAt >= leaseRetryTicks {
		l.requestedAt = l.ticks
		ls.out.emitLeadership(r, Event{Kind: LeaseWanted})
	}
}

// establish starts serving if the leadership meets all conditions for it.
func (ls *leaders) establish(r *replica) {
	l := r.lead
	if l.established || !l.started || l.lease == leaseWaiting || l.term <= r.floor {
		return
	}
	l.established = true
	ls.out.emitLeadership(r, Event{Kind: Established})
}

// takeOver is a leader's request that this replica campaign at once, and the tick of the Core at which it arrived.
type takeOver struct {
	request *raftpb.Message
	at      int
}

// repeatTakeOver is called when a configuration change has been applied. Raft ignores a request to take over while one is
// unapplied, and in a switchover the request arrives together with the commit of the promotion. Commands would then wait for the
// transfer to time out. If raft did follow the request, it ignores the repetition because of its old term.
func (ls *leaders) repeatTakeOver(r *replica) {
	if t := r.takeOver; t.request != nil && ls.ticks-t.at < electionTicks/2 {
		// An error means that raft dropped the message, which it may.
		_ = r.node.Step(t.request)
	}
}
