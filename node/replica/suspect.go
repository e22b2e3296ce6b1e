package replica

import (
	"time"

	"go.etcd.io/raft/v3"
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

// voteTimeout is how many StaggerIntervals the first candidate waits for votes before it campaigns again. A vote takes a
// sync on each side. Later candidates in the order wait longer, so that two which have split the vote do not retry together.
const voteTimeout = 4

// suspects are the stores that are suspected to be dead or stuck. Only elections changes the set.
type suspects map[string]bool

// elections schedules the candidacies of replicas that have no leader.
type elections struct {
	replicas *replicaSet
	suspects suspects
	// scheduled is the number of replicas that are waiting to start a staggered candidacy.
	scheduled int
}

// Suspect sets whether a store is suspected to be dead or stuck. Local followers of a suspected store forget their
// leader, so that they grant votes. They campaign in the order of their replica ids: the first in the next turn, and
// each further one a StaggerInterval later. The sequence repeats until one wins or candidacyTries is reached.
func (c *Core) Suspect(store string, suspect bool) { c.elections.setSuspect(store, suspect) }

func (e *elections) setSuspect(store string, suspect bool) {
	if !suspect {
		delete(e.suspects, store)
		return
	}
	e.suspects[store] = true
	for _, r := range e.replicas.all {
		if r.lead != nil || r.soft.Lead == raft.None || r.stores[r.soft.Lead] != store {
			continue
		}
		// This cannot fail: raft forgets the leader, or had none.
		_ = r.node.ForgetLeader()
		e.replicas.markDirty(r)
		if !r.votes() || r.candidacyIn > 0 {
			continue
		}
		r.candidacyTries = candidacyTries
		if order := e.candidacyOrder(r); order > 0 {
			e.scheduleCandidacy(r, order)
		} else {
			e.startCandidacy(r)
		}
	}
}

// retryCandidacy is called when raft's election timeout has made a replica a candidate. The replica may lose because
// another one campaigned at the same moment or has a longer log. Staggered retries then follow soon, instead of after
// another full timeout.
func (e *elections) retryCandidacy(r *replica) {
	if r.candidacyIn > 0 {
		return
	}
	r.candidacyTries, r.voteWait = timeoutTries, voteTimeout
	e.scheduleCandidacy(r, voteTimeout+2*e.candidacyOrder(r))
}

// candidacyOrder returns how many of the group's voters campaign before this one.
func (e *elections) candidacyOrder(r *replica) int {
	order := 0
	for _, id := range r.conf.GetVoters() {
		if id < r.id && !e.suspects[r.stores[id]] {
			order++
		}
	}
	return order
}

// startCandidacy makes a replica campaign in the next turn, and schedules the next attempt.
func (e *elections) startCandidacy(r *replica) {
	r.campaignIn, r.voteWait = 0, 0
	if r.candidacyTries--; r.candidacyTries > 0 {
		e.scheduleCandidacy(r, max(2, len(r.conf.GetVoters())))
	}
	e.replicas.markDirty(r)
}

func (e *elections) scheduleCandidacy(r *replica, intervals int) {
	r.candidacyIn = intervals
	e.scheduled++
}

// cancelCandidacy cancels a scheduled candidacy. It is called when a leader is known or the replica is removed.
func (e *elections) cancelCandidacy(r *replica) {
	if r.candidacyIn > 0 {
		r.candidacyIn = 0
		e.scheduled--
	}
}

// Staggered reports whether any replica is waiting to start a staggered candidacy.
func (c *Core) Staggered() bool { return c.elections.scheduled > 0 }

// Stagger advances the staggered candidacies by StaggerInterval.
func (c *Core) Stagger() { c.elections.stagger() }

func (e *elections) stagger() {
	if e.scheduled == 0 {
		return
	}
	for _, r := range e.replicas.all {
		if r.candidacyIn == 0 {
			continue
		}
		if r.candidacyIn--; r.candidacyIn > 0 {
			continue
		}
		e.scheduled--
		switch {
		case r.soft.Lead != raft.None:
		case r.soft.RaftState == raft.StateCandidate && r.voteWait < voteTimeout+e.candidacyOrder(r):
			r.voteWait++
			e.scheduleCandidacy(r, 1) // votes may still arrive
		default:
			e.startCandidacy(r)
		}
	}
}
