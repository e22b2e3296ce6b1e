package replica

import (
	"slices"

	"go.etcd.io/raft/v3"
)

// DrainLeaders transfers each of this store's leaderships, including any that it gains later, to the most caught-up
// voter that is not suspected. It calls done, through a turn's Results, when the store leads no group that has another
// voter.
func (c *Core) DrainLeaders(done func(error)) {
	c.members.draining = true
	c.members.drained = append(c.members.drained, done)
	c.replicas.markAllDirty()
}

// Yield transfers each of this store's leaderships, including any that it gains later, to the most caught-up voter on one of the
// stores in successors. A leadership stays unless the stores in quorum hold a majority of its group's votes. A call without successors
// ends this.
//
// It is meant for a store that runs but is unfit to lead. Its followers cannot depose it, because each of its heartbeats makes them
// refuse to vote. A transfer needs no write on this store, and so works while its disk is stalled.
func (c *Core) Yield(successors, quorum []string) {
	c.members.successors, c.members.quorum = successors, quorum
	c.replicas.markAllDirty()
}

// advanceDrain starts a leadership transfer while draining or yielding, or retries one that did not succeed.
func (rc *reconfigurer) advanceDrain(r *replica) {
	to := raft.None
	switch {
	case r.transferTicks > 0:
	case rc.draining && r.lead.established:
		to = rc.successor(r, func(uint64) bool { return true })
	case len(rc.successors) > 0 && r.lead.ticks >= r.lead.nextYield && r.hasMajorityOn(rc.quorum):
		to = rc.successor(r, func(id uint64) bool { return slices.Contains(rc.successors, r.stores[id]) })
	}
	if to != raft.None {
		r.lead.nextYield = r.lead.ticks + yieldRetryTicks
		rc.transfer(r, to)
	}
}

// hasMajorityOn reports whether most of the group's voters are on the given stores.
func (r *replica) hasMajorityOn(stores []string) bool {
	votes := 0
	for _, id := range r.conf.GetVoters() {
		if slices.Contains(stores, r.stores[id]) {
			votes++
		}
	}
	return 2*votes > len(r.conf.GetVoters())
}

// finishDrain notifies the callers of DrainLeaders once no transferable leadership is left.
func (rc *reconfigurer) finishDrain() {
	stays := func(r *replica) bool { return r.lead != nil && len(r.conf.GetVoters()) > 1 }
	if len(rc.drained) == 0 || slices.ContainsFunc(rc.replicas.all, stays) {
		return
	}
	rc.out.deliverAll(rc.drained, nil)
	rc.drained = nil
}

// TransferLeader transfers the shard's leadership to replica id, if that is a voter and its store is not suspected.
// Commands stay queued until the transfer completes or times out.
func (c *Core) TransferLeader(shard uint32, id uint64) {
	defer c.out.noteStorageError()
	r := c.replicas.byID[shard]
	if r != nil && r.leads() && id != r.id && slices.Contains(r.conf.GetVoters(), id) && !c.elections.suspects[r.stores[id]] {
		c.members.transfer(r, id)
	}
}

// transfer starts transferring the leadership to the replica with id to. Proposals stay queued meanwhile.
func (rc *reconfigurer) transfer(r *replica, to uint64) {
	if r.node.BasicStatus().LeadTransferee == to {
		return // raft would ignore the repetition, and keep its timeout
	}
	if r.transferTo == raft.None {
		r.transferTicks = electionTicks
	}
	r.transferTo = to
	r.advanceTransfer()
	rc.replicas.markDirty(r)
}

// advanceTransfer passes a requested transfer to raft once no entry is in flight. Raft waits only until the successor has the entry, so
// this replica could step down before applying it, and its commands would fail as ambiguous. The wait ends after half an election
// timeout, because a slow disk may be the reason for the transfer.
func (r *replica) advanceTransfer() {
	if r.transferTo == raft.None || r.inflight != nil && r.transferTicks > electionTicks/2 {
		return
	}
	if r.node.BasicStatus().RaftState == raft.StateLeader { // a follower would forward the request
		r.node.TransferLeader(r.transferTo)
	}
	r.transferTo, r.transferTicks = raft.None, electionTicks
}
