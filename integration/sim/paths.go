package sim

import (
	"slices"

	"github.com/carillon-scheduler/carillon/node/peer"
)

// open reports whether traffic passes from one node to another, on the path that the sender has chosen.
func (w *network) open(from, to *node) bool {
	if path := from.paths.Path(to.name); len(path) > 0 {
		return w.connects(from, path, to.name)
	}
	return !w.cut[[2]string{from.name, to.name}]
}

// connects reports whether every relay of a path is running, and every link works in both directions.
func (w *network) connects(from *node, path peer.Path, to string) bool {
	previous := from.name
	for _, relay := range path {
		if !w.linked(previous, relay) || !from.c.isLive(relay) {
			return false
		}
		previous = relay
	}
	return w.linked(previous, to)
}

func (w *network) linked(a, b string) bool { return !w.cut[[2]string{a, b}] && !w.cut[[2]string{b, a}] }

func (c *cluster) isLive(name string) bool {
	return slices.ContainsFunc(c.nodes, func(n *node) bool { return n.name == name && n.live() })
}

// searchPaths does for the node's real path table what peer.Mesh does in production. Node names serve as addresses.
func (n *node) searchPaths() {
	c := n.c
	for _, other := range c.nodes {
		if other == n {
			continue
		}
		if silent := c.now - n.routing.peer(other.store).lastSeen; silent == 0 {
			n.paths.Reached(other.name)
		} else if silent > peer.SilenceLimit.Microseconds() {
			n.paths.Doubt(other.name)
		}
	}
	for _, p := range n.paths.Tick() {
		ok, takes := c.isLive(p.Addr) && c.net.connects(n, p.Path, p.Addr), peer.PathProbeTimeout.Microseconds()
		if ok {
			takes = int64(1+len(p.Path)) * c.latency()
		}
		n.after(takes, func() {
			if change := n.paths.Probed(p, ok); change == peer.PathRerouted || change == peer.PathHealed {
				c.count(PathChanged)
				c.logf("%s reaches %s through %v", n.name, p.Addr, p.Path)
			}
		})
	}
}
