package replica

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/result"
)

// Stop rejects all queued and future requests. Commands already in flight continue; see Idle.
func (c *Core) Stop() {
	c.replicas.stopping = true
	for _, r := range c.replicas.all {
		c.proposer.refuseQueue(r, ErrStopped)
		c.reader.fail(r, ErrStopped)
		if !r.backlog.isEmpty() {
			c.replicas.markDirty(r)
		}
	}
}

// Idle reports whether no command is in flight, no sync or Apply is pending and no result is undelivered.
func (c *Core) Idle() bool {
	return len(c.unsynced) == 0 && len(c.out.next.Results) == 0 &&
		!slices.ContainsFunc(c.replicas.all, func(r *replica) bool { return r.inflight != nil || r.applying != nil })
}

// Abandon returns an outcome for every caller that is still waiting. It may be called after a failed Turn, and must be
// the last call on the Core.
func (c *Core) Abandon() []Delivery {
	// Results of a turn that failed are not known to be on disk.
	for i := range c.out.next.Results {
		if d := &c.out.next.Results[i]; d.err == nil {
			d.result, d.err = result.Result{}, ErrAmbiguous
		}
	}
	c.Stop()
	for _, r := range c.replicas.all {
		c.proposer.failInflight(r)
	}
	c.out.deliverAll(c.members.drained, ErrStopped)
	for _, gone := range c.remover.removals {
		c.out.deliverAll(gone.done, ErrStopped)
	}
	c.members.drained, c.remover.removals = nil, nil
	return c.out.next.Results
}
