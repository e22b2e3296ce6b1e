// Package cluster implements the cluster, region, clock and encryption commands. Package cli mounts it. Only cluster local and region
// failover start goroutines or processes, and they wait for them.
package cluster

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/clusterinit"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Command declares the cluster command.
func Command() *cmd.Command {
	return &cmd.Command{
		Name: "cluster", Usage: "Inspect and operate the cluster, or run one locally",
		Examples: `# Check the health of the cluster.
			carillon cluster status`,
		Sections: []cmd.Section{
			{Heading: "set up and inspect:", Names: "status init install local"},
			{Heading: "maintain nodes:", Names: "drain undrain remove-node replace-store"},
			{Heading: "manage shards:", Names: "transfer split auto-split"},
			{Heading: "find and repair damage:", Names: "verify repair rescue"},
		},
		Subcommands: append([]*cmd.Command{
			{
				Name: "status", Usage: "Show the cluster's nodes, backlog and alarms",
				Examples: `# Include every shard and the five largest tenants.
					carillon cluster status --shards --tenants 5`,
				Flags: []flags.Flag{
					flags.Bool("shards", "Also show every shard"),
					flags.OptionalNumber("tenants", "Also show the `N` tenants with the most jobs").DefaultText("none; 10 if N is omitted"),
					flags.OptionalNumber("hot", "Also show the busiest tenants and fairness keys: the top `N` by starts and the top N by ready executions").
						DefaultText("none; 10 if N is omitted"),
				},
				Action: cmd.Remote(clusterStatus),
			},
			clusterinit.Command(),
			clusterinit.InstallCommand(),
			verifyCommand(),
			rescueCommand(),
			clusterLocalCommand(),
			repairCommand(),
			splitCommand(),
			autoSplitCommand(),
		}, operateCommands()...),
	}
}

// defaultTop is the number of rows that --tenants and --hot show when no number is given.
const defaultTop = 10

func clusterStatus(ctx context.Context, c *cmd.Call) error {
	top, err := flags.ReadOptionalNumber(c.Context, "tenants", defaultTop)
	if err != nil {
		return err
	}
	hot, err := flags.ReadOptionalNumber(c.Context, "hot", defaultTop)
	if err != nil {
		return err
	}
	res, err := c.Client.GetCluster(ctx, &carillonv1.GetClusterRequest{TopTenants: top, TopHot: hot})
	if err != nil {
		return err
	}
	summary := slices.Concat(clusterRows(res), behindRows(res.GetNodes()), shardMapRows(res), regionRows(res.GetRegions()), archiveRows(res),
		zoneDataRows(res.GetNodes()))
	blocks := [][][]string{summary, nodeRows(res)}
	if len(res.GetSurvival()) > 0 {
		blocks = append(blocks, survivalRows(res.Survival))
	}
	if c.Bool("shards") {
		blocks = append(blocks, shardRows(res))
	}
	if top > 0 {
		blocks = append(blocks, tenantRows(res))
	}
	if len(res.GetConnectors()) > 0 {
		blocks = append(blocks, connectorRows(res))
	}
	if hot > 0 {
		blocks = append(blocks, hotTenantRows(res.GetHot()), hotKeyRows(res.GetHot()))
	}
	if len(res.GetAlarms()) > 0 {
		blocks = append(blocks, alarmRows(res))
	}
	if err := c.Print.Message(res, blocks...); err != nil {
		return err
	}
	if res.GetBacklog().GetReady() > 0 && !c.Print.JSON {
		checkQueues(ctx, c)
	}
	return nil
}

// checkQueues warns of the queues that have a backlog and no worker. It gives up quickly, because the status matters most in an outage.
func checkQueues(ctx context.Context, c *cmd.Call) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	var stalled []*carillonv1.Queue
	for q, err := range c.Client.ListQueues(ctx, &carillonv1.ListQueuesRequest{PageSize: 1000, Stale: true}) {
		if err == nil && statename.IsStalled(q) {
			stalled = append(stalled, q)
		}
	}
	c.WarnOfUnserved(ctx, stalled...)
}

func clusterRows(res *carillonv1.GetClusterResponse) [][]string {
	led := 0
	for _, s := range res.GetShards() {
		if s.GetEstablished() {
			led++
		}
	}
	b := res.GetBacklog()
	return [][]string{
		{"cluster", res.GetClusterId()}, {"time", cell.Time(res.GetTime())},
		{"shards", fmt.Sprintf("%d of %d have an established leader", led, len(res.GetShards()))},
		{"control plane", controlText(res)}, {"replicas", replicasText(res)}, {"skew", skewText(res)},
		{"alarms", fmt.Sprint(len(res.GetAlarms()))},
		{"jobs", fmt.Sprint(b.GetJobs())}, {"waiting", fmt.Sprint(b.GetWaiting())}, {"ready", fmt.Sprint(b.GetReady())},
		{"running", fmt.Sprint(b.GetLeased())}, {"retrying", fmt.Sprint(b.GetRetrying())}, {"suspended", fmt.Sprint(b.GetSuspended())},
		{"held", fmt.Sprint(b.GetHeld())}, {"dead", fmt.Sprint(b.GetDead())},
		{"blocked", fmt.Sprint(b.GetBlocked())}, {"sequences", fmt.Sprint(b.GetStalledSequences(), " stalled")},
		{"workflows", fmt.Sprint(b.GetRunningWorkflows(), " running")},
		{"oldest ready", cell.Time(b.GetOldestWaitingTime())},
	}
}

// behindRows has a row for each node that is behind with starting jobs.
func behindRows(nodes []*carillonv1.Node) (rows [][]string) {
	for _, n := range nodes {
		if text := statename.Behind(n); text != "" {
			rows = append(rows, []string{"overloaded", text})
		}
	}
	return rows
}

// controlText summarizes the control plane's voters and learners, and names the controller, which places replicas.
func controlText(res *carillonv1.GetClusterResponse) string {
	voters, learners, unreachable, controller := 0, 0, 0, "-"
	for _, n := range res.GetNodes() {
		switch n.GetControlRole() {
		case carillonv1.ControlRole_CONTROL_ROLE_VOTER:
			voters++
		case carillonv1.ControlRole_CONTROL_ROLE_LEARNER:
			learners++
		default:
		}
		if n.GetController() {
			controller = n.GetName()
		}
		if n.GetUnreachable() {
			unreachable++
		}
	}
	if unreachable > 0 { // each node reports its own role
		return fmt.Sprintf("%d voters, %d learners among the reachable nodes (%d unreachable); controller %s", voters, learners, unreachable, controller)
	}
	return fmt.Sprintf("%d voters, %d learners; controller %s", voters, learners, controller)
}

// replicasText summarizes the number of replicas and their maximum lag.
func replicasText(res *carillonv1.GetClusterResponse) string {
	all, learners, standbys, unknown, lag := 0, 0, 0, 0, uint64(0)
	for _, s := range res.GetShards() {
		if !s.GetEstablished() && len(s.GetMembers()) == 0 {
			unknown++
		}
		for _, r := range s.GetMembers() {
			if r.GetStandby() { // its lag is shown with the regions
				standbys++
				continue
			}
			all++
			if r.GetLearner() {
				learners++
			}
			lag = max(lag, r.GetLag())
		}
	}
	text := fmt.Sprintf("%d, of which %d are learners; at most %d entries behind", all, learners, lag)
	if standbys > 0 {
		text += fmt.Sprintf("; also %d in the standby region", standbys)
	}
	if unknown > 0 { // only a leader reports a shard's replicas
		return fmt.Sprintf("unknown for %s without a leader; the others have %s", shardCount(unknown), text)
	}
	return text
}

func shardCount(n int) string {
	if n == 1 {
		return "1 shard"
	}
	return fmt.Sprintf("%d shards", n)
}

// skewText describes how unevenly jobs are distributed over shards and, if those were requested, over tenants.
func skewText(res *carillonv1.GetClusterResponse) string {
	shards := res.GetShards()
	if len(shards) == 0 {
		return "-"
	}
	jobs := func(a, b *carillonv1.Shard) int {
		return cmp.Compare(a.GetBacklog().GetJobs(), b.GetBacklog().GetJobs())
	}
	most, fewest := slices.MaxFunc(shards, jobs), slices.MinFunc(shards, jobs)
	text := fmt.Sprintf("%d jobs in shard %d", most.GetBacklog().GetJobs(), most.GetId())
	if len(shards) > 1 {
		text += fmt.Sprintf(", %d in shard %d", fewest.GetBacklog().GetJobs(), fewest.GetId())
	}
	if len(res.GetTenants()) > 0 {
		largest, all := res.GetTenants()[0], res.GetBacklog().GetJobs()
		all = max(all, largest.GetJobs(), 1) // jobs come and go between the counts
		text += fmt.Sprintf("; tenant %s has %s of %d jobs (%d %%)", largest.GetTenant(), loadText(largest), all,
			largest.GetJobs()*100/all)
	}
	if n := res.GetUncountedShards(); n > 0 {
		text += fmt.Sprintf("; not all jobs of %s were counted by tenant", shardCount(int(n)))
	}
	hot := res.GetHot()
	if list := hot.GetTenants(); len(list) > 0 && list[0].GetStarted() > 0 {
		text += fmt.Sprintf("; tenant %s had %s of the last minute's starts", list[0].GetTenant(), shareText(list[0], hot))
	}
	if list := hot.GetFairnessKeys(); len(list) > 0 && list[0].GetStarted() > 0 {
		text += fmt.Sprintf("; fairness key %s of %s had %s", list[0].GetFairnessKey(), list[0].GetTenant(), shareText(list[0], hot))
	}
	return text
}

// loadText formats a tenant's job count, with a plus sign if the count is incomplete.
func loadText(t *carillonv1.TenantLoad) string { return cell.Count(t.GetJobs(), t.GetMore()) }

func tenantRows(res *carillonv1.GetClusterResponse) [][]string {
	rows := [][]string{{"TENANT", "JOBS"}}
	for _, t := range res.GetTenants() {
		rows = append(rows, []string{t.GetTenant(), loadText(t)})
	}
	return rows
}

func nodeRows(res *carillonv1.GetClusterResponse) [][]string {
	rows := [][]string{{
		"NODE", "STATE", "ADDRESS", "VERSION", "READY", "CLOCK", "OFFSET", "CONTROL", "LEADS", "REPLICAS", "STARTED", "LAST SEEN",
	}}
	for _, n := range res.GetNodes() {
		clock, offset := "ok", "-"
		switch {
		case n.GetStartTime() == nil:
			clock = "-"
		case n.GetClockHeld():
			clock = "held"
		case n.GetClockVirtual():
			clock = "virtual"
		}
		if d := n.GetClockOffset(); d != nil {
			offset = d.AsDuration().String()
		}
		role := cell.EnumOrDash(n.GetControlRole())
		rows = append(rows, []string{
			n.GetName(), cell.OrDash(statename.Node(n)), cell.OrDash(n.GetAddress()), cell.OrDash(n.GetVersion()), fmt.Sprint(n.GetReady()), clock, offset,
			role, fmt.Sprint(n.GetShardsLed()), fmt.Sprint(n.GetReplicas()), cell.Time(n.GetStartTime()), cell.Time(n.GetSilentSince()),
		})
	}
	if slices.ContainsFunc(res.GetNodes(), func(n *carillonv1.Node) bool { return n.GetLocality() != nil }) {
		rows[0] = append(rows[0], "REGION", "ZONE")
		for i, n := range res.GetNodes() {
			rows[i+1] = append(rows[i+1], cell.OrDash(n.GetLocality().GetRegion()), cell.OrDash(n.GetLocality().GetZone()))
		}
	}
	return rows
}

func shardRows(res *carillonv1.GetClusterResponse) [][]string {
	rows := [][]string{{"SHARD", "LEADER", "EPOCH", "STATE", "REPLICAS", "LAG", "APPLIED", "JOBS", "WAITING", "READY", "RUNNING", "DEAD"}}
	for _, s := range res.GetShards() {
		state := statename.Shard(s, res.GetAlarms())
		b := s.GetBacklog()
		names, lag := memberText(s)
		rows = append(rows, []string{
			fmt.Sprint(s.GetId()), cell.OrDash(s.GetLeader()), fmt.Sprint(s.GetEpoch()), state, names, lag, fmt.Sprint(s.GetAppliedIndex()),
			fmt.Sprint(b.GetJobs()), fmt.Sprint(b.GetWaiting()), fmt.Sprint(b.GetReady()), fmt.Sprint(b.GetLeased()),
			fmt.Sprint(b.GetDead()),
		})
	}
	if slices.ContainsFunc(res.GetShards(), func(s *carillonv1.Shard) bool { return s.GetLastVerified() != nil }) {
		rows[0] = append(rows[0], "VERIFIED")
		for i, s := range res.GetShards() {
			rows[i+1] = append(rows[i+1], cell.Time(s.GetLastVerified()))
		}
	}
	if res.GetMapVersion() > 0 {
		rows[0] = append(rows[0], "SLOTS")
		for i, s := range res.GetShards() {
			rows[i+1] = append(rows[i+1], slotsText(s.GetSlots()))
		}
	}
	return rows
}

// memberText returns a shard's replicas, annotated with any unusual state, and the maximum lag of those at home.
func memberText(s *carillonv1.Shard) (names, lag string) {
	var list []string
	worst := uint64(0)
	for _, r := range s.GetMembers() {
		name := r.GetNode()
		if state := statename.Replica(r); state != "" {
			name += "(" + state + ")"
		}
		list = append(list, name)
		if !r.GetStandby() {
			worst = max(worst, r.GetLag())
		}
	}
	if len(list) == 0 {
		return cell.OrDash(strings.Join(s.GetReplicas(), ",")), "-"
	}
	return strings.Join(list, ","), fmt.Sprint(worst)
}

func connectorRows(res *carillonv1.GetClusterResponse) [][]string {
	rows := [][]string{{"CONNECTOR", "NODE", "STATE", "SINCE", "PROBLEM"}}
	for _, c := range res.GetConnectors() {
		rows = append(rows, []string{
			c.GetKind() + "/" + c.GetName(), c.GetNode(), cell.EnumOrDash(c.GetState()), cell.Time(c.GetSince()), cell.OrDash(c.GetProblem()),
		})
	}
	return rows
}

func alarmRows(res *carillonv1.GetClusterResponse) [][]string {
	rows := [][]string{{"ALARM", "NODE", "SHARD", "SINCE", "MESSAGE"}}
	for _, a := range res.GetAlarms() {
		shard := "-"
		if a.Shard != nil {
			shard = fmt.Sprint(a.GetShard())
		}
		rows = append(rows, []string{a.GetName(), cell.OrDash(a.GetNode()), shard, cell.Time(a.GetSince()), a.GetMessage()})
	}
	return rows
}

// shareText formats a tenant's or fairness key's percentage of the last minute's starts.
func shareText(h *carillonv1.HotSpot, all *carillonv1.HotSpots) string {
	return fmt.Sprintf("%d %%", h.GetStarted()*100/max(all.GetStarted(), h.GetStarted(), 1))
}

func hotTenantRows(hot *carillonv1.HotSpots) [][]string {
	rows := [][]string{{"HOT TENANT", "STARTED", "SHARE", "READY"}}
	for _, h := range hot.GetTenants() {
		rows = append(rows, []string{h.GetTenant(), fmt.Sprint(h.GetStarted()), shareText(h, hot), fmt.Sprint(h.GetReady())})
	}
	return rows
}

func hotKeyRows(hot *carillonv1.HotSpots) [][]string {
	rows := [][]string{{"HOT KEY", "TENANT", "QUEUE", "STARTED", "SHARE", "READY"}}
	for _, h := range hot.GetFairnessKeys() {
		rows = append(rows, []string{
			h.GetFairnessKey(), h.GetTenant(), h.GetQueue(), fmt.Sprint(h.GetStarted()), shareText(h, hot), fmt.Sprint(h.GetReady()),
		})
	}
	return rows
}

// regionRows are the lines of `cluster status` about the regions. There are none if the cluster has no regions.
func regionRows(r *carillonv1.Regions) [][]string {
	if r == nil {
		return nil
	}
	rows := [][]string{{"regions", statename.Regions(r)}}
	if s := r.Switchover; s != nil {
		rows = append(rows, []string{"switchover", "to " + s.To + ": " + statename.Switchover(s)})
	}
	return rows
}

// archiveRows are the lines of `cluster status` about the continuous backup. There are none if no node archives.
func archiveRows(res *carillonv1.GetClusterResponse) [][]string {
	a := res.GetArchive()
	if a == nil {
		return nil
	}
	point := "none yet"
	if t := a.GetRecoveryPoint(); t != nil {
		age := max(0, res.GetTime().AsTime().Sub(t.AsTime())) // it may come from another node's clock
		point = fmt.Sprintf("%s (%s ago)", cell.Time(t), age.Round(time.Second))
	}
	text := point + " in " + a.GetLocation()
	if n := len(a.GetShardsAwaitingBase()); n > 0 {
		text += "; awaiting a base of " + shardCount(n)
	}
	return cell.PresentRows([][]string{
		{"recovery point", text}, {"archive problem", cell.OrDash(a.GetProblem())}, {"archive key", cell.OrDash(a.GetKeyChange())},
	})
}

// zoneDataRows is the line of `cluster status` about time zone data. There is none if no node has reported its version.
func zoneDataRows(nodes []*carillonv1.Node) [][]string {
	names, stale := map[string][]string{}, map[string]bool{}
	for _, n := range nodes {
		if v := n.GetZoneVersion(); v != "" {
			names[v], stale[v] = append(names[v], n.GetName()), stale[v] || n.GetZoneDataStale()
		}
	}
	var parts []string
	for _, version := range slices.Sorted(maps.Keys(names)) {
		text := version
		if len(names) > 1 {
			text = fmt.Sprintf("%s on %s", version, strings.Join(names[version], ", "))
		}
		if stale[version] {
			text += " (more than a year old)"
		}
		parts = append(parts, text)
	}
	switch {
	case len(parts) == 0:
		return nil
	case len(parts) > 1:
		parts = append(parts, "give all nodes the newest: upgrade them or use serve --tzdata")
	case slices.Contains(slices.Collect(maps.Values(stale)), true):
		parts = append(parts, "upgrade or use serve --tzdata")
	}
	return [][]string{{"time zone data", strings.Join(parts, "; ")}}
}
