package cluster

import (
	"fmt"
	"slices"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// fullGroup is the number of voters that a shard and the control plane have, except while a vote moves.
const fullGroup = 3

// group is a shard or the control plane.
type group struct {
	name    string
	voters  int
	working []*v1.Node
}

// hasQuorumWithout reports whether the group works without some of its working voters. While votes move, it needs a majority of both
// the old and the new voters. The status does not tell those apart, so only one may be missing in all.
func (g group) hasQuorumWithout(lost int) bool {
	left := len(g.working) - lost
	return left > g.voters/2 && left >= g.voters-1
}

// cluster is a status, arranged by who votes where.
type cluster struct {
	status    *v1.GetClusterResponse
	reachable map[string]*v1.Node
	// home has the nodes that may vote, and voting those with a working vote in any of the groups.
	home, voting []*v1.Node
	groups       []group
	// leaderless names the shards whose replicas are unknown, because only a leader reports them.
	leaderless         []string
	knowsControlVoters bool
}

func newCluster(status *v1.GetClusterResponse, controlVoters int) *cluster {
	c := &cluster{status: status, reachable: map[string]*v1.Node{}, knowsControlVoters: controlVoters > 0}
	plane := group{name: "the control plane"}
	for _, n := range status.Nodes {
		if r := status.Regions; r == nil || r.Switchover != nil || regionOf(n) == r.Home {
			c.home = append(c.home, n)
		}
		if !isReachable(n) {
			continue
		}
		if c.reachable[n.Name] = n; n.ControlRole == v1.ControlRole_CONTROL_ROLE_VOTER {
			plane.working = append(plane.working, n)
		}
	}
	plane.voters = max(controlVoters, len(plane.working))
	c.add(plane)
	for _, s := range status.Shards {
		c.addShard(s)
	}
	return c
}

func (c *cluster) addShard(s *v1.Shard) {
	g := group{name: fmt.Sprint("shard ", s.Id)}
	if !s.Established || len(s.Members) == 0 {
		c.leaderless = append(c.leaderless, g.name)
		return
	}
	for _, r := range s.Members {
		if r.Learner {
			continue
		}
		if g.voters++; c.isWorking(r) {
			g.working = append(g.working, c.reachable[r.Node])
		}
	}
	c.add(g)
}

func (c *cluster) add(g group) {
	c.groups = append(c.groups, g)
	for _, n := range g.working {
		if !slices.Contains(c.voting, n) {
			c.voting = append(c.voting, n)
		}
	}
}

func (c *cluster) isWorking(r *v1.Replica) bool {
	return r.Active && !r.Snapshot && c.reachable[r.Node] != nil
}

// worstLoss returns the node, zone or region whose loss leaves the most groups without a quorum, and those groups.
func (c *cluster) worstLoss(domainOf func(*v1.Node) string) (worst string, stopped []string) {
	for _, domain := range distinct(c.voting, domainOf, isReachable) {
		var names []string
		for _, g := range c.groups {
			lost := 0
			for _, n := range g.working {
				if domainOf(n) == domain {
					lost++
				}
			}
			if !g.hasQuorumWithout(lost) {
				names = append(names, g.name)
			}
		}
		if len(names) > len(stopped) {
			worst, stopped = domain, names
		}
	}
	return worst, stopped
}

// unlabelled names the voting nodes whose zone or region is unknown.
func (c *cluster) unlabelled(domainOf func(*v1.Node) string) []string {
	return distinct(c.voting, nameOf, func(n *v1.Node) bool { return domainOf(n) == "" })
}

// spread returns the remedy for votes in too few nodes or zones. add is the one for a cluster that has too few.
func (c *cluster) spread(domainOf func(*v1.Node) string, add remedy) remedy {
	down, draining := distinct(c.home, nameOf, isDown), distinct(c.home, nameOf, isDraining)
	down = slices.DeleteFunc(down, func(name string) bool { return c.reachable[name] != nil }) // it runs on a new disk
	switch {
	case len(distinct(c.home, domainOf, func(n *v1.Node) bool { return !isGone(n) })) < fullGroup:
		return add
	case len(down) > 0:
		return c.startNodes(down)
	case len(distinct(c.home, domainOf, func(n *v1.Node) bool { return !isGone(n) && !isDraining(n) })) < fullGroup:
		return remedy{"let " + list(draining) + " take replicas again", "carillon cluster undrain " + draining[0]}
	}
	return remedy{"wait until the replicas and votes have moved and caught up", statusCommand}
}

// weakeningAlarms mean that a voter which responds may still be unable to form a quorum.
var weakeningAlarms = []string{"link-cut", "disk-stalled", "control-plane"}

func (c *cluster) nodeLoss() *v1.Survival {
	fix := c.spread(nameOf, remedy{"run at least three nodes", reconfigure(c.status, "--node NAME=HOST:PORT", peersFlags)})
	switch node, stopped := c.worstLoss(nameOf); {
	case len(c.leaderless) > 0:
		return gap(fix, "no leader is reachable for %s", list(c.leaderless))
	case len(c.voting) == 0:
		return gap(fix, "no voter is reachable")
	case len(c.status.Nodes) == 1:
		return gap(fix, "%s is the only node", node)
	case len(stopped) > 0:
		return gap(fix, "without %s, there is no quorum for %s", node, list(stopped))
	}
	if silent := distinct(c.home, nameOf, (*v1.Node).GetUnreachable); len(silent) > 0 && !c.knowsControlVoters {
		ask := remedy{"request the status from a voter", "carillon cluster status --addr " + c.groups[0].working[0].Address}
		return gap(ask, "unknown, because this node cannot see whether the control plane needs the vote of %s", list(silent))
	}
	for _, a := range c.status.Alarms {
		if slices.Contains(weakeningAlarms, a.Name) && slices.Contains(c.voting, c.reachable[a.Node]) {
			return gap(remedy{"remove the cause of the alarm, and check again", statusCommand}, "unknown, because %s has the alarm %s", a.Node, a.Name)
		}
	}
	return survives("every shard and the control plane keep a quorum without any one node")
}

func (c *cluster) zoneLoss() *v1.Survival {
	command := reconfigure(c.status, "--node NAME=HOST:PORT,zone=ZONE", peersFlags+" --locality zone=ZONE")
	locate := remedy{"give every node a zone (serve --locality), and use at least three", command}
	if names := c.unlabelled(zoneOf); len(names) > 0 {
		return gap(locate, "no zone is set for %s", list(names))
	}
	if node := c.nodeLoss(); !node.Survives {
		return node
	}
	zone, stopped := c.worstLoss(zoneOf)
	if len(stopped) == 0 {
		return survives("every shard and the control plane keep a quorum without any one zone")
	}
	fix := c.spread(zoneOf, remedy{"run nodes in at least three zones", command})
	if slices.ContainsFunc(c.status.Nodes, func(n *v1.Node) bool { return n.Locality == nil && !isGone(n) }) {
		fix = locate // until then, the controller ignores zones
	}
	return gap(fix, "without zone %s, there is no quorum for %s", zone, list(stopped))
}
