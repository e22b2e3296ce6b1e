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

// advanceDrain starts a leadership transfer while draining, or retries one that did not succeed.
func (rc *reconfigurer) advanceDrain(r *replica) {
	if !rc.draining || r.transferTicks > 0 || !r.lead.established || len(r.conf.GetVoters()) < 2 {
		return
	}
	if to := rc.successor(r, func(uint64) bool { return true }); to != raft.None {
		rc.transfer(r, to)
	}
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
