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

// noteSoftState reacts to a change of raft's role or leader.
func (c *Core) noteSoftState(r *replica, s raft.SoftState) {
	r.soft = s
	switch {
	case s.Lead != raft.None:
		c.cancelCandidacy(r)
	case !r.campaigned && (s.RaftState == raft.StatePreCandidate || s.RaftState == raft.StateCandidate):
		c.retryCandidacy(r)
	}
	r.campaigned = false
	leads := s.RaftState == raft.StateLeader
	if r.lead != nil && (!leads || r.lead.term != r.hard.term) {
		c.stepDown(r)
	}
	if leads && r.lead == nil {
		c.takeLead(r)
	}
}

func (c *Core) takeLead(r *replica) {
	r.lead = &leadership{
		term: r.hard.term, lastSeen: map[uint64]int{}, respondedAt: map[uint64]time.Time{}, announcements: newAnnouncements(),
	}
	r.tally.ledTerms = append(r.tally.ledTerms, r.lead.term)
	r.members.reportedGen, r.members.changeIn, r.members.caughtUp, r.members.confirms = 0, 0, nil, 0
	r.campaignIn = -1
	r.skipTicks = (heartbeatTicks - c.ticks%heartbeatTicks) % heartbeatTicks
	c.counters.LeadershipsGained++
	if r.split.sealReported {
		r.lead.lease = leaseHeld // a sealed shard needs none
	}
	if r.lead.term <= r.floor {
		c.giveUp(r)
		return
	}
	c.emitLeadership(r, Event{Kind: LeaseWanted, Shard: r.shard, Term: r.lead.term})
}

// stepDown ends this replica's leadership. Proposed commands fail as ambiguous, and queued commands are rejected.
func (c *Core) stepDown(r *replica) {
	was := r.lead
	r.lead = nil
	r.transferTicks = 0
	c.failInflight(r)
	c.refuseQueue(r, r.notLeader())
	c.failReads(r, r.notLeader())
	c.emitLeadership(r, Event{Kind: SteppedDown, Shard: r.shard, Term: was.term, WasEstablished: was.established})
	if r.onlyVoter() && r.floor < maxFloor {
		r.campaignIn = campaignTicks
	}
}

// giveUp makes raft abandon a leadership that a higher epoch has superseded. It raises the term to that epoch, so that
// the next leadership has a higher one. Raft has no method for this, so giveUp steps the response that a peer in that
// term would send.
func (c *Core) giveUp(r *replica) {
	term := max(min(r.floor, maxFloor), r.hard.term+1)
	// An error means that this replica is no longer in its group, and so does not lead.
	_ = r.node.Step(&raftpb.Message{Type: raftpb.MsgAppResp.Enum(), From: &r.id, To: &r.id, Term: &term})
	c.markDirty(r)
}

// HigherEpoch reports that another store has recorded epoch for the shard in the control plane. A leadership whose
// term is at or below epoch ends in the next turn. If the replica is its group's only voter, it campaigns for a higher
// term after campaignTicks.
func (c *Core) HigherEpoch(shard uint32, epoch uint64) {
	r := c.byID[shard]
	if r == nil || epoch <= r.floor {
		return
	}
	r.floor = epoch
	if r.lead != nil && r.lead.term <= epoch {
		c.giveUp(r)
	}
}

// LeaseHeld reports that the control plane has recorded term as the shard's epoch.
func (c *Core) LeaseHeld(shard uint32, term uint64) {
	r := c.byID[shard]
	if r == nil || r.lead == nil || r.lead.term != term {
		return
	}
	r.lead.lease = leaseHeld
	c.establish(r)
	c.markDirty(r)
}

// advanceLease times out the wait for the control plane, and repeats the request until it succeeds.
func (c *Core) advanceLease(r *replica) {
	l := r.lead
	if l.lease == leaseWaiting && l.ticks >= leaseWaitTicks {
		l.lease = leaseNone
		c.establish(r)
	}
	if l.lease == leaseNone && l.ticks-l.requestedAt >= leaseRetryTicks {
		l.requestedAt = l.ticks
		c.emitLeadership(r, Event{Kind: LeaseWanted, Shard: r.shard, Term: l.term})
	}
}

// establish starts serving if the leadership meets all conditions for it.
func (c *Core) establish(r *replica) {
	l := r.lead
	if l.established || !l.started || l.lease == leaseWaiting || l.term <= r.floor {
		return
	}
	l.established = true
	c.emitLeadership(r, Event{Kind: Established, Shard: r.shard, Term: l.term})
}

// emitLeadership emits an event about r's leadership, unless the shard is sealed.
func (c *Core) emitLeadership(r *replica, e Event) {
	if !r.split.sealReported {
		c.emit(e)
	}
}

func (c *Core) emit(e Event) { c.out.Events = append(c.out.Events, e) }
