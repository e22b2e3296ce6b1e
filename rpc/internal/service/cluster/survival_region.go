package cluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/internal/text/statename"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// maxStandbyLag is also the threshold of the alarm standby-behind.
	maxStandbyLag = 30 * time.Second
	regionCommand = "carillon region status --shards"
)

func (c *cluster) regionLoss() *v1.Survival {
	r := c.status.Regions
	if r.GetStandby() == "" {
		return c.regionLossWithoutStandby()
	}
	switch missing := c.shardsWithoutStandby(); {
	case r.CopyTime != nil:
		return gap(remedy{"reconnect this node or, if the home is lost, plan a failover", "carillon region failover --dry-run --to " + r.Standby},
			"unknown, because this node cannot reach the control plane")
	case r.Switchover != nil:
		return gap(remedy{"let the switchover finish", "carillon region switchover --to " + r.Switchover.To}, "unknown while the home is moving")
	case len(c.leaderless) > 0:
		return c.nodeLoss()
	case len(missing) > 0:
		return gap(c.standbyRemedy(), "region %s has no working standby of %s", r.Standby, list(missing))
	case r.Lag == nil || r.ShardsWithStandby < r.Shards:
		return gap(c.standbyRemedy(), "only %d of %d standbys have caught up", r.ShardsWithStandby, r.Shards)
	case r.Lag.AsDuration() >= maxStandbyLag:
		return gap(c.standbyRemedy(), "region %s is %s behind", r.Standby, statename.Lag(r.Lag.AsDuration()))
	}
	return survives("after a manual failover to %s, which may lose the last %s of writes", r.Standby, statename.Lag(r.Lag.AsDuration()))
}

// regionLossWithoutStandby allows for a cluster whose votes are spread over three regions.
func (c *cluster) regionLossWithoutStandby() *v1.Survival {
	if _, stopped := c.worstLoss(regionOf); len(stopped) == 0 && len(c.unlabelled(regionOf)) == 0 && c.nodeLoss().Survives {
		return survives("every shard and the control plane keep a quorum without any one region")
	}
	if len(c.status.Nodes) == 1 {
		return c.nodeLoss()
	}
	advice := "name a standby region, and add nodes there"
	if unlabelled := c.unlabelled(regionOf); len(unlabelled) > 0 {
		advice = "restart " + list(unlabelled) + " with a region (cluster init --region, or serve --locality), one node at a time; then " + advice
	}
	return gap(remedy{advice, "carillon region set --home HOME --standby REGION"}, "there is no standby region")
}

func (c *cluster) isInStandby(n *v1.Node) bool {
	return regionOf(n) == c.status.Regions.Standby && !isGone(n)
}

func (c *cluster) shardsWithoutStandby() (names []string) {
	for _, s := range c.status.Shards {
		if !slices.ContainsFunc(s.Members, func(r *v1.Replica) bool { return r.Standby && c.isWorking(r) && c.isInStandby(c.reachable[r.Node]) }) {
			names = append(names, fmt.Sprint("shard ", s.Id))
		}
	}
	return names
}

func (c *cluster) standbyRemedy() remedy {
	if region := c.status.Regions.Standby; !slices.ContainsFunc(c.status.Nodes, c.isInStandby) {
		// After a failover the nodes' files exist, and `cluster init` would refuse this region as the standby.
		return remedy{"start nodes in " + region + " with empty data directories, and with files from 'cluster init' or with --join", serveCommand}
	}
	if down := distinct(c.status.Nodes, nameOf, func(n *v1.Node) bool { return c.isInStandby(n) && c.reachable[n.Name] == nil }); len(down) > 0 {
		return c.startNodes(down)
	}
	return remedy{"wait for the standbys to catch up, and check the link between the regions if they do not", regionCommand}
}
