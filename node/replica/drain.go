package replica

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// DrainLeaders transfers each of this store's leaderships, including any that it gains later, to the most caught-up
// voter that is not suspected. It calls done, through a turn's Results, when the store leads no group that has another
// voter.
func (c *Core) DrainLeaders(done func(error)) {
	c.draining = true
	c.drained = append(c.drained, done)
	for _, r := range c.all {
		c.markDirty(r)
	}
}

// advanceDrain starts a leadership transfer while draining, or retries one that did not succeed.
func (c *Core) advanceDrain(r *replica) {
	if !c.draining || r.transferTicks > 0 || !r.lead.established || len(r.conf.GetVoters()) < 2 {
		return
	}
	if to := c.successor(r, func(uint64) bool { return true }); to != raft.None {
		c.transfer(r, to)
	}
}

// finishDrain notifies the callers of DrainLeaders once no transferable leadership is left.
func (c *Core) finishDrain() {
	stays := func(r *replica) bool { return r.lead != nil && len(r.conf.GetVoters()) > 1 }
	if len(c.drained) == 0 || slices.ContainsFunc(c.all, stays) {
		return
	}
	for _, done := range c.drained {
		c.deliverDone(done, nil)
	}
	c.drained = nil
}

// transfer starts transferring the leadership to the replica with id to. Proposals stay queued meanwhile.
func (c *Core) transfer(r *replica, to uint64) {
	r.transferTicks = electionTicks
	r.node.TransferLeader(to)
	c.markDirty(r)
}

// takeOver is a leader's request that this replica campaign at once, and the tick of the Core at which it arrived.
type takeOver struct {
	request *raftpb.Message
	at      int
}

// repeatTakeOver is called when a configuration change has been applied. Raft ignores a request to take over while one is
// unapplied, and in a switchover the request arrives together with the commit of the promotion. Commands would then wait for the
// transfer to time out. If raft did follow the request, it ignores the repetition because of its old term.
func (c *Core) repeatTakeOver(r *replica) {
	if t := r.takeOver; t.request != nil && c.ticks-t.at < electionTicks/2 {
		// An error means that raft dropped the message, which it may.
		_ = r.node.Step(t.request)
	}
}
