package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/placement"
	"github.com/carillon-scheduler/carillon/node/replica"
)

// With Config.Regions, three nodes are in each of two regions, and an operator moves the home back and forth. That adds these checks:
//
//	H1  Unless shards are being moved by a switchover, every voter is at home, so that no commit needs the other region.
//	H2  Every switchover ends, and every shard then has a standby.
//	H3  Without faults, no lease is lost, and no replica that has rows is sent a snapshot.

const (
	firstHome, firstStandby = "eu", "us"
	regionNodes             = 2 * control.MaxReplicas
	// regionDelay is the time that a message takes from one region to the other.
	regionDelay = 75 * millisecond
)

// distance returns the delay between two nodes, beyond that of a local network.
func distance(from, to *node) int64 {
	switch {
	case to == nil:
		return 0
	case from.region == to.region:
		return from.linkDelay + to.linkDelay
	}
	return regionDelay
}

// setRegions gives the nodes of a new cluster their regions, and stores the first record.
func (c *cluster) setRegions() error {
	for i, n := range c.nodes {
		if n.region = firstHome; i >= control.MaxReplicas {
			n.region = firstStandby
		}
	}
	return control.PutRegions(context.Background(), c.plane.audit, control.Regions{Home: firstHome, Standby: firstStandby, Epoch: 1})
}

// operateRegions is an operator who requests switchovers at random moments.
func (c *cluster) operateRegions() {
	if !c.busy {
		return
	}
	c.after(c.between(second, 5*second), c.operateRegions)
	// Most switchovers are left to finish, and most runs with splits start one first.
	if c.plane.view.Regions.Switchover == nil && (!c.cfg.Splits || c.plane.split.Heir != 0) || c.rng.IntN(4) == 0 {
		c.switchOver()
	}
}

// switchOver starts a switchover, or reverses the one that is running.
func (c *cluster) switchOver() {
	if c.plane.away {
		return
	}
	r := c.plane.view.Regions
	to := r.Standby
	if r.Switchover != nil && r.Switchover.To == to {
		to = r.Home
	}
	if movesShards(r) {
		c.count(SwitchoverReversed)
	}
	c.logf("an operator switches over to %s", to)
	c.plane.putRegions(c, c.plane.audit, r.SwitchingTo(to, c.trueMS()))
}

func movesShards(r control.Regions) bool {
	return r.Switchover != nil && r.Switchover.Phase == control.SwitchoverMovingShards
}

// putRegions stores the record, unless that has changed or the control plane fails.
func (p *plane) putRegions(c *cluster, through *control.MemoryPlane, next control.Regions) {
	before := p.view.Regions
	err := control.PutRegions(context.Background(), through, next)
	if p.done(c); p.odd(err) && !errors.Is(err, control.ErrRecordChanged) {
		c.fail("store the regions: %w", err)
	}
	if now := p.view.Regions; movesShards(before) && !movesShards(now) {
		c.logf("the shards have moved to %s in epoch %d", now.Home, now.Epoch)
		c.count(SwitchedOver)
		for _, id := range c.shardIDs() {
			c.requireVotersAtHome(id, c.checks.latest[id])
		}
	}
}

// observeStandbys fills in the controller's view of which replicas have caught up: those that have what was committed a round ago.
func (p *plane) observeStandbys(c *cluster, view *control.View) {
	view.CaughtUp = map[uint32][]uint64{}
	for _, id := range c.shardIDs() {
		n := c.leader(id)
		if n == nil {
			continue
		}
		for _, r := range n.core.Progress()[id] {
			if r.Active && !r.Snapshot && r.Match >= max(1, p.committed[id]) {
				view.CaughtUp[id] = append(view.CaughtUp[id], r.ReplicaID)
			}
		}
		at, _ := n.core.Inspect(id)
		p.committed[id] = at.Commit
	}
}

// advanceRegions takes the controller's step of a switchover. The control plane has no members here, so its votes count as moved.
func (p *plane) advanceRegions(n *node, view control.View) {
	var voters []control.Member
	for _, s := range view.Stores {
		if s.Live && view.Regions.IsHome(s.Locality) {
			voters = append(voters, control.Member{Name: control.MemberName(s.Name, s.UUID), Started: true})
		}
	}
	if n.c.cfg.Faults.SwitchoverEndsEarly && movesShards(view.Regions) {
		view.Actual = map[uint32]control.Actual{}
		for _, s := range view.Wanted {
			view.Actual[s.ID] = control.Actual{Gen: s.Gen, Voters: s.Replicas}
		}
	}
	if next, changed := placement.AdvanceRegions(view, voters, n.c.trueMS()); changed {
		if s := p.reach(n); s != nil {
			p.putRegions(n.c, s.plane, next)
		}
	}
}

// reconfigured is called with each new configuration of a shard. The steps of a switchover last only moments, so faults and
// reversals are aimed at them.
func (c *cluster) reconfigured(shard uint32, conf replica.Conf) {
	c.requireVotersAtHome(shard, conf)
	if len(conf.Outgoing) == 0 || !movesShards(c.plane.view.Regions) || !c.busy {
		return
	}
	if c.rng.IntN(4) == 0 {
		c.after(c.between(1, 4*regionDelay), c.switchOver)
	}
	if l := c.lull; l != nil && c.rng.IntN(2) == 0 {
		c.after(c.between(1, 4*regionDelay), func() {
			if c.lull == l {
				c.endLull()
			}
		})
	}
}

// requireVotersAtHome checks H1 for a shard's latest configuration.
func (c *cluster) requireVotersAtHome(shard uint32, conf replica.Conf) {
	regions := c.plane.view.Regions
	if movesShards(regions) || c.layout.IsRetired(shard) {
		return
	}
	for _, id := range slices.Concat(conf.Voters, conf.Outgoing) {
		if n := c.byStore(c.checks.owners[[2]uint64{uint64(shard), id}]); n != nil && n.region != regions.Home {
			c.fail("H1: replica %d of shard %d votes on %s, and the home is %s: %+v", id, shard, n, regions.Home, conf)
		}
	}
}

// unfinishedSwitchover describes what remains to be done about the regions, or returns "". H2 is violated if that lasts.
func (c *cluster) unfinishedSwitchover() string {
	view := c.plane.view
	if s := view.Regions.Switchover; s != nil {
		return fmt.Sprintf("H2: a switchover is still running: %+v; the placement is %+v", *s, view.Wanted)
	}
	for _, s := range view.Wanted {
		if c.cfg.Regions && len(s.Standbys) == 0 {
			return fmt.Sprintf("H2: shard %d has no standby", s.ID)
		}
	}
	return ""
}

// isUndisturbed reports whether H3 applies. Tiny logs do not cover the distance between the regions.
func (c *cluster) isUndisturbed() bool { return c.cfg.Regions && c.cfg.Quiet && !c.cfg.SmallLimits }

// requireEmptyRecipient checks H3 for a snapshot that is being sent.
func (c *cluster) requireEmptyRecipient(req replica.SnapshotRequest) {
	if to := c.byStore(req.Store); c.isUndisturbed() && to != nil {
		if at, _ := to.core.Inspect(req.Shard); at.Applied > 0 {
			c.fail("H3: replica %d of shard %d on %s has applied %d, and is sent a snapshot", req.To, req.Shard, to, at.Applied)
		}
	}
}

// upsetRegions sometimes partitions the regions. It is called when a pause of the faults ends.
func (c *cluster) upsetRegions() {
	if c.cfg.Regions && c.chance(2) {
		c.after(c.between(100*millisecond, 6*second), c.cutRegions())
	}
}

// cutRegions cuts all links between the regions, and the standby region off from the control plane, until heal is called.
func (c *cluster) cutRegions() (heal func()) {
	c.count(RegionsCut)
	home := c.plane.view.Regions.Home
	set := func(isCut bool) {
		for _, n := range c.nodes {
			if n.region == home {
				continue
			}
			c.plane.cut[n.name] = isCut
			for _, other := range c.nodes {
				if other.region == home {
					c.net.cut[[2]string{n.name, other.name}], c.net.cut[[2]string{other.name, n.name}] = isCut, isCut
				}
			}
		}
	}
	set(true)
	return func() { set(false) }
}
