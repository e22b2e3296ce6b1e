package console

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// maxShardRows is the number of shards in the table, unless the visitor asks for all.
	maxShardRows = 16
	// notableReplicaLag is the number of log entries from which a replica counts as behind. A busy shard is always a few ahead.
	notableReplicaLag = 1000
)

// clusterView is the data of the page "cluster".
type clusterView struct {
	*v1.GetClusterResponse
	NodeRows []nodeRow
	// Tiles has all shards in order. Rows has the first of the Matching shards, with the unhealthy ones first.
	Tiles, Rows                []shardRow
	Matching                   int
	ReadyNodes, Led, Unhealthy int
	Unverified                 int
	MaxLag                     uint64
	OldestVerification         *timestamppb.Timestamp
	VerificationTone, LagTone  string
}

type nodeRow struct {
	*v1.Node
	Badge        stateName
	Role, Offset string
}

type shardRow struct {
	*v1.Shard
	Badge    stateName
	Replicas []stateName
}

func (s shardRow) isHealthy() bool { return s.Badge.Tone == "good" }

func clusterPage(r *request) error {
	res, err := call(r, r.api.Cluster.GetCluster, &v1.GetClusterRequest{})
	if err != nil {
		return err
	}
	page := newClusterView(res)
	page.selectShards(r.value("shard"), r.value("leader"))
	return r.render("cluster", "Cluster", page)
}

func newClusterView(res *v1.GetClusterResponse) *clusterView {
	page := &clusterView{GetClusterResponse: res}
	for _, n := range res.Nodes {
		if page.NodeRows = append(page.NodeRows, newNodeRow(n)); n.Ready {
			page.ReadyNodes++
		}
	}
	alarms := map[uint32][]string{}
	for _, a := range res.Alarms {
		alarms[a.GetShard()] = append(alarms[a.GetShard()], a.Name)
		if a.Name == verifyAlarm {
			page.VerificationTone = "bad"
		}
	}
	for _, s := range res.Shards {
		row := newShardRow(s, alarms[s.Id])
		if page.Tiles = append(page.Tiles, row); !row.isHealthy() {
			page.Unhealthy++
		}
		if s.Leader != "" {
			page.Led++
		}
		for _, m := range s.Members {
			page.MaxLag = max(page.MaxLag, m.Lag)
		}
		if s.LastVerified == nil {
			page.Unverified++
		} else if page.OldestVerification == nil || compareTimes(s.LastVerified, page.OldestVerification) < 0 {
			page.OldestVerification = s.LastVerified
		}
	}
	if page.MaxLag >= notableReplicaLag {
		page.LagTone = "warn"
	}
	return page
}

// selectShards fills the table. shard is a number, "all" or empty, and leader the name of a node or empty.
func (c *clusterView) selectShards(shard, leader string) {
	c.Rows = slices.DeleteFunc(slices.Clone(c.Tiles), func(s shardRow) bool {
		return shard != "" && shard != "all" && shard != strconv.Itoa(int(s.Id)) || leader != "" && leader != s.Leader
	})
	severity := map[string]int{"bad": 2, "warn": 1}
	slices.SortStableFunc(c.Rows, func(a, b shardRow) int { return cmp.Compare(severity[b.Badge.Tone], severity[a.Badge.Tone]) })
	if c.Matching = len(c.Rows); shard != "all" {
		c.Rows = c.Rows[:min(len(c.Rows), maxShardRows)]
	}
}

func newNodeRow(n *v1.Node) nodeRow {
	row := nodeRow{Node: n, Badge: stateName{Label: "Ready", Tone: "good"}}
	switch {
	case n.State == v1.StoreState_STORE_STATE_GONE:
		row.Badge = stateName{Label: "Removed", Tone: "neutral"}
	case n.Unreachable || n.SilentSince != nil:
		row.Badge = stateName{Label: "Unreachable", Tone: "bad"}
	case n.ClockHeld:
		row.Badge = stateName{Label: "Clock not trusted", Tone: "bad"}
	case n.State == v1.StoreState_STORE_STATE_DRAINING:
		row.Badge = stateName{Label: "Draining", Tone: "violet"}
	case !n.Ready:
		row.Badge = stateName{Label: "Not ready", Tone: "warn"}
	}
	row.Role = map[v1.ControlRole]string{v1.ControlRole_CONTROL_ROLE_VOTER: "Voter", v1.ControlRole_CONTROL_ROLE_LEARNER: "Learner"}[n.ControlRole]
	if n.Controller {
		row.Role = "Controller"
	}
	if n.ClockOffset != nil {
		row.Offset = formatRoughDuration(n.ClockOffset.AsDuration().Round(time.Millisecond))
	}
	return row
}

// verifyAlarm is raised for a shard whose last verification found a difference or a broken invariant.
const verifyAlarm = "verify"

// newShardRow finds the state of a shard, given the names of its alarms.
func newShardRow(s *v1.Shard, alarms []string) shardRow {
	row := shardRow{Shard: s, Badge: stateName{Label: "Healthy", Tone: "good"}}
	for _, m := range s.Members {
		replica := stateName{Label: m.Node, Tone: "neutral"}
		switch {
		case !m.Active:
			replica, row.Badge = stateName{Label: m.Node + ": unreachable", Tone: "bad"}, stateName{Label: "Replica unreachable", Tone: "warn"}
		case m.Snapshot || m.Learner:
			replica = stateName{Label: m.Node + ": catching up", Tone: "warn"}
		case m.Lag > 0:
			replica.Label += ": " + formatCount(m.Lag) + " behind"
			if m.Lag >= notableReplicaLag {
				replica.Tone = "warn"
			}
		}
		if row.Replicas = append(row.Replicas, replica); replica.Tone == "warn" && row.isHealthy() {
			row.Badge = stateName{Label: "Replica behind", Tone: "warn"}
		}
	}
	switch {
	case s.Leader == "":
		row.Badge = stateName{Label: "No leader", Tone: "bad"}
	case slices.Contains(alarms, verifyAlarm):
		row.Badge = stateName{Label: "Failed verification", Tone: "bad"}
	case !row.isHealthy():
	case !s.Established:
		row.Badge = stateName{Label: "Leader starting", Tone: "warn"}
	case s.Degraded:
		row.Badge = stateName{Label: "No control plane", Tone: "warn"}
	case len(alarms) > 0:
		row.Badge = stateName{Label: "Alarm: " + alarms[0], Tone: "warn"}
	}
	return row
}
