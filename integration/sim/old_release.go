package sim

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// runsOldRelease reports whether the nodes play a release below bound.BaseLevel. It accepts only the job options of the first release.
func (c *cluster) runsOldRelease() bool { return c.level < bound.BaseLevel }

// playOldRelease leaves jobs, leases and a backlog at an old level, and then kills all nodes under load. They restart with the current
// release, at different times. The steps that it takes are not among Config.Steps.
func (c *cluster) playOldRelease() {
	var produce func(result.Result)
	produce = func(result.Result) {
		c.after(c.between(millisecond, 40*millisecond), func() {
			if c.runsOldRelease() {
				c.crew.create(produce)
			}
		})
	}
	c.after(second, func() { produce(result.Result{}) })
	for end := c.now + c.between(3*second, 6*second); c.now < end && c.err == nil; {
		c.step()
	}
	for _, n := range c.nodes {
		if n.up() {
			n.crash(c.between(second, 2*second))
		}
	}
	c.level, c.oldReleaseEndMS, c.report.Steps = bound.BaseLevel, c.trueMS()+clockLimit/millisecond, 0
}

// imitateOldRelease sometimes makes an advance lease jobs itself, as leaders did before claims could pick timers. Their worker never
// reports. The dispatcher does not learn of those leases, so it is then replaced.
func (d *dispatcher) imitateOldRelease(p *shard.Command) {
	c, done := d.n.c, p.Done
	if !c.runsOldRelease() || c.rng.IntN(4) != 0 {
		return
	}
	k := c.crew.newClaim("older")
	p.Command.Advance.Demand = []*storagev1.Demand{{ClaimId: k.id, Worker: k.worker, Queues: k.queues, Max: uint32(k.max)}}
	p.Command.Advance.Backlogged = [][]byte{keys.ReadyPriorityPrefix("q0", 0)}
	p.Done = func(r result.Result, err error) {
		if done(r, err); len(r.Leases) > 0 {
			c.count(BacklogBypassed)
			d.isRebuilt = true
			d.after(microsecond, d.n.rebuild)
		}
	}
}

// checkFirstRaise checks that no entry of the current release leaves a shard below bound.BaseLevel. It sometimes crashes the node that
// is the first to apply the raise of old data.
func (in *entry) checkFirstRaise(n *node, results []result.Result) {
	c := in.c
	if c.runsOldRelease() || in.stampMS <= c.oldReleaseEndMS || in.level >= bound.BaseLevel || results[0].Refusal != nil {
		return
	}
	if in.s.level < bound.BaseLevel {
		c.fail("shard %d: a leader's entry leaves it at level %d", in.shard, in.s.level)
	}
	if c.oldReleaseEndMS != 0 && c.chance(3) {
		c.count(crashedInRaise)
		n.after(microsecond, func() { n.crash(c.downtime()) })
	}
}
