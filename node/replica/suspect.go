package replica

import (
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// StaggerInterval is how often Stagger must be called while Staggered reports true. It is the delay between the
// candidacies of a failed leader's followers, so that the first has most likely won before the next one starts.
const StaggerInterval = 50 * time.Millisecond

// candidacyTries is how many times a replica campaigns after its leader's store becomes suspected, before it falls
// back to raft's election timeout. One attempt is not enough: nodes detect the failure at slightly different times,
// and a node that has not detected it yet does not vote.
const candidacyTries = 8

// timeoutTries is how many times a replica campaigns again after raft's election timeout. Without a majority, that
// timeout fires every one to two seconds.
const timeoutTries = 3

// voteTimeout is how many StaggerIntervals a candidate waits for votes before it campaigns again. A vote takes a sync
// on each side.
const voteTimeout = 4

// Suspect sets whether a store is suspected to be dead or stuck. Local followers of a suspected store forget their
// leader, so that they grant votes. They campaign in the order of their replica ids: the first in the next turn, and
// each further one a StaggerInterval later. The sequence repeats until one wins or candidacyTries is reached.
func (c *Core) Suspect(store string, suspect bool) {
	if !suspect {
		delete(c.suspects, store)
		return
	}
	c.suspects[store] = true
	for _, r := range c.all {
		if r.lead != nil || r.soft.Lead == raft.None || r.stores[r.soft.Lead] != store {
			continue
		}
		// This cannot fail: raft forgets the leader, or had none.
		_ = r.node.ForgetLeader()
		c.markDirty(r)
		if !r.votes() || r.candidacyIn > 0 {
			continue
		}
		r.candidacyTries = candidacyTries
		if order := c.candidacyOrder(r); order > 0 {
			c.scheduleCandidacy(r, order)
		} else {
			c.startCandidacy(r)
		}
	}
}

// retryCandidacy is called when raft's election timeout has made a replica a candidate. The replica may lose because
// another one campaigned at the same moment or has a longer log. Staggered retries then follow soon, instead of after
// another full timeout.
func (c *Core) retryCandidacy(r *replica) {
	if r.candidacyIn > 0 {
		return
	}
	r.candidacyTries, r.voteWait = timeoutTries, voteTimeout
	c.scheduleCandidacy(r, voteTimeout+2*c.candidacyOrder(r))
}

// candidacyOrder returns how many of the group's voters campaign before this one.
func (c *Core) candidacyOrder(r *replica) int {
	order := 0
	for _, id := range r.conf.GetVoters() {
		if id < r.id && !c.suspects[r.stores[id]] {
			order++
		}
	}
	return order
}

// startCandidacy makes a replica campaign in the next turn, and schedules the next attempt.
func (c *Core) startCandidacy(r *replica) {
	r.campaignIn, r.voteWait = 0, 0
	if r.candidacyTries--; r.candidacyTries > 0 {
		c.scheduleCandidacy(r, max(2, len(r.conf.GetVoters())))
	}
	c.markDirty(r)
}

func (c *Core) scheduleCandidacy(r *replica, intervals int) {
	r.candidacyIn = intervals
	c.scheduledCandidacies++
}

// cancelCandidacy cancels a scheduled candidacy. It is called when a leader is known or the replica is removed.
func (c *Core) cancelCandidacy(r *replica) {
	if r.candidacyIn > 0 {
		r.candidacyIn = 0
		c.scheduledCandidacies--
	}
}

// Staggered reports whether any replica is waiting to start a staggered candidacy.
func (c *Core) Staggered() bool { return c.scheduledCandidacies > 0 }

// Stagger advances the staggered candidacies by StaggerInterval.
func (c *Core) Stagger() {
	if c.scheduledCandidacies == 0 {
		return
	}
	for _, r := range c.all {
		if r.candidacyIn == 0 {
			continue
		}
		if r.candidacyIn--; r.candidacyIn > 0 {
			continue
		}
		c.scheduledCandidacies--
		switch {
		case r.soft.Lead != raft.None:
		case r.soft.RaftState == raft.StateCandidate && r.voteWait < voteTimeout:
			r.voteWait++
			c.scheduleCandidacy(r, 1) // votes may still arrive
		default:
			c.startCandidacy(r)
		}
	}
}

// acceptsSender reports whether the store named from may send m. A replica id belongs to one store permanently. A
// message under that id from another store comes from a wiped or copied disk, and must be ignored. If the id's store
// is not known yet, messages from group members and leaders are trusted, because this store may receive them before it
// learns the desired membership.
func (c *Core) acceptsSender(r *replica, from string, m *raftpb.Message) bool {
	if c.cfg.Faults.AmnesiacVoter {
		return true
	}
	at, known := r.stores[m.GetFrom()]
	if known {
		return at == from
	}
	switch m.GetType() {
	case raftpb.MsgApp, raftpb.MsgHeartbeat:
	default:
		if !r.inGroup(m.GetFrom()) {
			return false
		}
	}
	r.learnStores([]Placed{{ID: m.GetFrom(), Store: from}})
	return true
}
