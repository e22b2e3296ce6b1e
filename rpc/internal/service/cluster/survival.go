package cluster

import (
	"fmt"
	"slices"
	"strings"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The survival files work out from a cluster's status which failures it would survive now. Whatever the status does not show counts as a
// gap. The functions are pure.

// assessSurvival returns a result for each v1.FailureScope, in order. controlVoters is the number of the control plane's voters, or 0 if
// unknown. The status lacks it, because unreachable nodes do not report their roles.
func assessSurvival(status *v1.GetClusterResponse, controlVoters int) []*v1.Survival {
	c := newCluster(status, controlVoters)
	node, zone, region, disks := c.nodeLoss(), c.zoneLoss(), c.regionLoss(), c.diskLoss()
	node.Scope, zone.Scope = v1.FailureScope_FAILURE_SCOPE_NODE, v1.FailureScope_FAILURE_SCOPE_ZONE
	region.Scope, disks.Scope = v1.FailureScope_FAILURE_SCOPE_REGION, v1.FailureScope_FAILURE_SCOPE_ALL_DISKS
	return []*v1.Survival{node, zone, region, disks}
}

// remedy closes a gap or, if the cluster does that by itself, shows the progress.
type remedy struct{ text, command string }

const (
	initCommand   = "carillon cluster init --dir DIR"
	serveCommand  = "carillon serve --config FILE"
	statusCommand = "carillon cluster status --shards"
	peersFlags    = "--name NAME --listen HOST:PORT --peers NODES --cluster-secret-file FILE"
)

// reconfigure returns the command that changes the nodes' settings. `cluster init` refuses fewer than three nodes, so it cannot have
// created such a cluster.
func reconfigure(status *v1.GetClusterResponse, initFlags, serveFlags string) string {
	if len(status.Nodes) < fullGroup {
		return "carillon serve --data DIR " + serveFlags
	}
	return initCommand + " " + initFlags
}

// startNodes returns the remedy for nodes that are down. An empty directory is safe only while every group has a quorum, and so has
// all acknowledged writes.
func (c *cluster) startNodes(names []string) remedy {
	if !c.hasQuorum() {
		return remedy{"start or reconnect " + list(names) + " with their data, and wipe nothing; only if a majority of the disks is lost, " +
			"run 'carillon cluster rescue' as the runbook describes", serveCommand}
	}
	return remedy{"start or reconnect " + list(names) + ", with an empty data directory if the disk is lost", serveCommand}
}

func gap(r remedy, format string, args ...any) *v1.Survival {
	return &v1.Survival{Detail: fmt.Sprintf(format, args...), Remedy: r.text, Command: r.command}
}

func survives(format string, args ...any) *v1.Survival {
	return &v1.Survival{Survives: true, Detail: fmt.Sprintf(format, args...)}
}

// list joins the first few names.
func list(names []string) string {
	const most = 3
	if len(names) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:most], ", "), len(names)-most)
	}
	return strings.Join(names, ", ")
}

// distinct returns the sorted labels of the nodes that match.
func distinct(nodes []*v1.Node, label func(*v1.Node) string, match func(*v1.Node) bool) (labels []string) {
	for _, n := range nodes {
		if match(n) {
			labels = append(labels, label(n))
		}
	}
	slices.Sort(labels)
	return slices.Compact(labels)
}

func nameOf(n *v1.Node) string   { return n.Name }
func regionOf(n *v1.Node) string { return n.GetLocality().GetRegion() }

// zoneOf includes the region, because two regions may use the same names for their zones.
func zoneOf(n *v1.Node) string {
	zone := n.GetLocality().GetZone()
	if zone == "" || regionOf(n) == "" {
		return zone
	}
	return regionOf(n) + "/" + zone
}

func isGone(n *v1.Node) bool      { return n.State == v1.StoreState_STORE_STATE_GONE }
func isReachable(n *v1.Node) bool { return !n.Unreachable && !isGone(n) }
func isDown(n *v1.Node) bool      { return n.Unreachable && !isGone(n) }
func isDraining(n *v1.Node) bool  { return n.State == v1.StoreState_STORE_STATE_DRAINING }

// hasQuorum reports whether every shard has a leader, and every group a working majority.
func (c *cluster) hasQuorum() bool {
	return len(c.leaderless) == 0 && !slices.ContainsFunc(c.groups, func(g group) bool { return len(g.working) <= g.voters/2 })
}
