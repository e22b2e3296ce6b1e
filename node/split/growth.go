package split

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/shard"
)

// foundingTime is how long nodes that join an unused cluster still count as its founders. The Helm chart adds all but three that way.
const foundingTime = 10 * time.Minute

// WithNodes returns the record with the cluster's founders, and with an announcement if its nodes call for more shards. Both are stored,
// so that neither a restart nor a new controller begins the delay again. peers are the names in this node's --peers.
func WithNodes(r control.AutoSplitRecord, c *Cluster, peers []string, sizes map[uint32]Size) control.AutoSplitRecord {
	if !r.Enabled {
		return r
	}
	members, up := homeNodes(c)
	if r.FoundedMS == 0 {
		r.FoundedMS, r.Founders = c.NowMS, joinNames(peers)
	}
	if isFounding(r, c, sizes) {
		r.Founders = joinNames(splitNames(r.Founders), up)
	}

	// A node that is down may be restarting, so it stays announced until the delay ends.
	if c.NowMS >= announcedStartMS(r) {
		members = up
	}
	kept := among(splitNames(r.AnnouncedNodes), members)
	r.AnnouncedNodes = joinNames(kept, up)
	switch added := len(up) - len(among(up, kept)); {
	case !needsMoreShards(c.Map, len(kept)+added):
		r.AnnouncedNodes, r.AnnouncedMS = "", 0
	case added > 0:
		r.AnnouncedMS = c.NowMS
	}
	return r
}

// isFounding reports whether the nodes that are up now are founders. A delay that an operator has chosen applies to every node that joins.
func isFounding(r control.AutoSplitRecord, c *Cluster, sizes map[uint32]Size) bool {
	mayHaveJobs := slices.ContainsFunc(c.Map.Shards(), func(id uint32) bool {
		size, measured := sizes[id]
		return !measured || size.Jobs > 0
	})
	age := c.NowMS - r.FoundedMS
	return r.NewNodeDelayMS == 0 && (age == 0 || age < foundingTime.Milliseconds() && !mayHaveJobs)
}

func announcedStartMS(r control.AutoSplitRecord) int64 {
	return r.AnnouncedMS + r.NewNodeDelay().Milliseconds()
}

// announcement describes the splits that wait for the delay.
func announcement(r control.AutoSplitRecord, nodes int) string {
	return fmt.Sprintf("the cluster has %d nodes and will grow to %d shards from %s, which cannot be undone; if you are replacing a node, "+
		"drain it before then, or change the delay with 'carillon cluster auto-split on --new-node-delay DURATION'",
		nodes, shardsFor(nodes), time.UnixMilli(announcedStartMS(r)).UTC().Format(time.RFC3339))
}

func shardsFor(nodes int) int { return min(shardsPerNode*nodes, maxShards) }

func needsMoreShards(m *shard.Map, nodes int) bool {
	return nodes > control.MaxReplicas && len(m.Shards()) < shardsFor(nodes)
}

// homeNodes returns the nodes of the home region that are neither draining nor gone, and those of them that are live. Nodes go by name,
// because one that has lost its disk briefly has two live stores.
func homeNodes(c *Cluster) (members, up []string) {
	for _, s := range c.Placement.Stores {
		if s.State != control.StoreUp || !c.Placement.Regions.IsHome(s.Locality) {
			continue
		}
		if members = append(members, s.Name); s.Live && !slices.Contains(up, s.Name) {
			up = append(up, s.Name)
		}
	}
	return members, up
}

func among(names, allowed []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !slices.Contains(allowed, name) })
}

func joinNames(lists ...[]string) string {
	return strings.Join(slices.Compact(slices.Sorted(slices.Values(slices.Concat(lists...)))), ",")
}

func splitNames(joined string) []string {
	return strings.FieldsFunc(joined, func(r rune) bool { return r == ',' })
}
