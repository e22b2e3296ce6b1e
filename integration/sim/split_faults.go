package sim

import "github.com/carillon-scheduler/carillon/shard/backend"

// maxLull is how long faults pause for a split that does not reach the awaited phase.
const maxLull = 4 * second

// lull is a pause of the faults. A split needs healthy replicas to start and to be verified, so under continuous faults hardly any
// would reach its seal. A run with splits therefore alternates: the cluster heals until a split enters a randomly chosen phase, and
// the faults then return with a burst.
type lull struct{ until backend.SplitPhase }

func (c *cluster) beginLull() {
	if !c.trouble {
		return
	}
	l := &lull{oneOf(c, backend.SplitCopying, backend.SplitVerifying, backend.SplitSealing, backend.SplitSealing, backend.SplitSealing,
		backend.SplitRetiring, backend.SplitDone)}
	c.logf("faults pause until a split is %s", l.until)
	c.lull = l
	c.heal()
	c.planeBack()
	c.undrain()
	for _, n := range c.nodes {
		n.after(microsecond, n.publish) // A late report would look like an unfinished move.
	}
	c.after(maxLull, func() {
		if c.lull == l {
			c.endLull()
		}
	})
}

func (c *cluster) endLull() {
	c.lull = nil
	c.upsetRegions()
	if parent, ok := c.plane.view.Shard(c.plane.split.Parent); ok && c.chance(2) {
		c.leaveBehind(oneOf(c, parent.Replicas...).Store)
	}
	for i := range c.rng.IntN(3) {
		c.after(c.between(1, 60*millisecond<<(2*i)), c.injectSplitFault)
	}
	c.after(c.between(500*millisecond, oneOf(c, 2*second, 5*second)), c.beginLull)
}

// upsetSplit is called when a split enters a phase. It ends the lull that has waited for it, and has some new splits cancelled.
func (c *cluster) upsetSplit(phase backend.SplitPhase) {
	if c.lull != nil && c.lull.until == phase {
		c.endLull()
	}
	if phase == backend.SplitCopying && c.trouble && c.rng.IntN(4) == 0 {
		n := oneOf(c, c.nodes...)
		n.after(c.between(1, second), func() { n.spawn(n.cancelSplit) })
	}
}

// leaveBehind cuts a store off until the next lull, so that its replica needs a snapshot. If it also loses its lease, the split
// ends without it.
func (c *cluster) leaveBehind(store string) {
	n := c.byStore(store)
	if n == nil {
		return
	}
	if c.isolate(n); c.chance(2) {
		c.plane.cut[n.name] = true
		c.plane.seats[store].plane.Lapse()
		c.plane.spread(c)
	}
}

// isolate cuts all links of a node.
func (c *cluster) isolate(n *node) {
	for _, other := range c.nodes {
		if other != n {
			c.net.cut[[2]string{n.name, other.name}], c.net.cut[[2]string{other.name, n.name}] = true, true
		}
	}
}

// injectSplitFault prefers the faults that leave a replica behind, remove one, or delay the publication.
func (c *cluster) injectSplitFault() {
	switch n, fault := oneOf(c, c.nodes...), c.rng.IntN(10); {
	case !c.trouble || !n.up():
	case fault < 2:
		n.crash(c.downtime())
	case fault < 5:
		c.cutOff(n, oneOf(c, c.nodes...))
	case fault == 5:
		c.wipe(n)
	case fault == 6:
		c.planeAway()
	default:
		c.injectFault()
	}
}
