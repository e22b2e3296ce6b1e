package console

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/text/statename"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxShardRows is the number of shards in the table, unless the visitor asks for all.
const maxShardRows = 16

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

// SplitState describes the running split.
func (c *clusterView) SplitState() string { return statename.Split(c.Split) }

// ScopeLabel names what a failure destroys.
func (*clusterView) ScopeLabel(scope v1.FailureScope) string { return labelOf(statename.Of(scope)) }

// ArchiveTone rates the continuous backup.
func (c *clusterView) ArchiveTone() string {
	switch {
	case slices.ContainsFunc(c.Alarms, func(a *v1.Alarm) bool { return a.Name == archiveAlarm }):
		return "bad"
	case c.Archive.GetProblem() != "" || c.Archive.GetRecoveryPoint() == nil || len(c.Archive.GetShardsAwaitingBase()) > 0:
		return "warn"
	}
	return "good"
}

// archiveAlarm is raised while the recovery point is too old.
const archiveAlarm = "archive-behind"

// SwitchoverState describes the running switchover.
func (c *clusterView) SwitchoverState() string {
	return statename.Switchover(c.Regions.GetSwitchover())
}

// ConnectorBadge presents the state of a connector.
func (c *clusterView) ConnectorBadge(connector *v1.Connector) badge { return badgeOf(connector.State) }

// StandbyLag formats the lag of the standby region.
func (c *clusterView) StandbyLag() string { return statename.Lag(c.Regions.GetLag().AsDuration()) }

// StandbyTone rates the standby region.
func (c *clusterView) StandbyTone() string {
	switch {
	case slices.ContainsFunc(c.Alarms, func(a *v1.Alarm) bool { return a.Name == standbyAlarm }):
		return "bad"
	case c.Regions.GetShardsWithStandby() < c.Regions.GetShards():
		return "warn"
	}
	return "good"
}

// standbyAlarm is raised while a standby is missing or far behind.
const standbyAlarm = "standby-behind"

type nodeRow struct {
	*v1.Node
	Badge        badge
	Role, Offset string
}

type shardRow struct {
	*v1.Shard
	Badge    badge
	Replicas []badge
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
	for _, a := range res.Alarms {
		if a.Name == verifyAlarm {
			page.VerificationTone = "bad"
		}
	}
	for _, s := range res.Shards {
		row := newShardRow(s, res.Alarms)
		if page.Tiles = append(page.Tiles, row); !row.isHealthy() {
			page.Unhealthy++
		}
		if s.Leader != "" {
			page.Led++
		}
		for _, m := range s.Members {
			if !m.Standby {
				page.MaxLag = max(page.MaxLag, m.Lag)
			}
		}
		if s.LastVerified == nil {
			page.Unverified++
		} else if page.OldestVerification == nil || compareTimes(s.LastVerified, page.OldestVerification) < 0 {
			page.OldestVerification = s.LastVerified
		}
	}
	if page.MaxLag >= statename.NotableLag {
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
	state := cmp.Or(statename.Node(n), "up")
	row := nodeRow{Node: n, Badge: badge{Label: labelOf(state), Tone: cmp.Or(tones[state], "neutral")}}
	switch {
	case n.State == v1.StoreState_STORE_STATE_GONE:
	case strings.HasSuffix(state, statename.Unreachable):
		row.Badge.Tone = "bad"
	case n.ClockHeld:
		row.Badge = badge{Label: row.Badge.Label + ", clock held", Tone: "bad"}
	case !n.Ready && n.State != v1.StoreState_STORE_STATE_DRAINING:
		row.Badge = badge{Label: row.Badge.Label + ", not ready", Tone: "warn"}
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

var shardTones = map[string]string{statename.Healthy: "good", statename.NoLeader: "bad", statename.FailedVerification: "bad"}

func newShardRow(s *v1.Shard, alarms []*v1.Alarm) shardRow {
	state := statename.Shard(s, alarms)
	row := shardRow{Shard: s, Badge: badge{Label: labelOf(state), Tone: cmp.Or(shardTones[state], "warn")}}
	for _, m := range s.Members {
		replica := badge{Label: m.Node, Tone: "neutral"}
		switch state := statename.Replica(m); {
		case state == statename.Unreachable:
			replica = badge{Label: m.Node + ": " + state, Tone: "bad"}
		case state == statename.Standby:
			replica.Label += ": " + state
		case state != "":
			replica = badge{Label: m.Node + ": " + state, Tone: "warn"}
		case m.Lag > 0:
			replica.Label += ": " + formatCount(m.Lag) + " behind"
			if m.Lag >= statename.NotableLag {
				replica.Tone = "warn"
			}
		}
		row.Replicas = append(row.Replicas, replica)
	}
	return row
}
