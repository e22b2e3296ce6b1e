package replica

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
)

// Stop rejects all queued and future requests. Commands already in flight continue; see Idle.
func (c *Core) Stop() {
	c.stopping = true
	for _, r := range c.all {
		c.refuseQueue(r, ErrStopped)
		c.failReads(r, ErrStopped)
		if !r.backlog.isEmpty() {
			c.markDirty(r)
		}
	}
}

// Idle reports whether no command is in flight, no sync or Apply is pending and no result is undelivered.
func (c *Core) Idle() bool {
	return len(c.unsynced) == 0 && len(c.out.Results) == 0 &&
		!slices.ContainsFunc(c.all, func(r *replica) bool { return r.inflight != nil || r.applying != nil })
}

// Abandon returns an outcome for every caller that is still waiting. It may be called after a failed Turn, and must be
// the last call on the Core.
func (c *Core) Abandon() []Delivery {
	// Results of a turn that failed are not known to be on disk.
	for i := range c.out.Results {
		if d := &c.out.Results[i]; d.err == nil {
			d.result, d.err = fsm.Result{}, ErrAmbiguous
		}
	}
	c.Stop()
	for _, r := range c.all {
		c.failInflight(r)
	}
	for _, done := range c.drained {
		c.deliverDone(done, ErrStopped)
	}
	for _, gone := range c.removals {
		for _, done := range gone.done {
			c.deliverDone(done, ErrStopped)
		}
	}
	c.drained, c.removals = nil, nil
	return c.out.Results
}
