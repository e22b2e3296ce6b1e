package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// alarmGuide summarizes an alarm's entry in docs/operations/runbook.md. Commands in remedy are between backquotes.
type alarmGuide struct{ title, remedy string }

// noLeaderAlarm is derived from the cluster's status, since no node raises an alarm for it.
const noLeaderAlarm = "no-leader"

var alarmGuides = map[string]alarmGuide{
	noLeaderAlarm: {"Some shards have no leader",
		"Their jobs wait, and nothing is lost. An election takes a few seconds. If this lasts, start the nodes that are down. " +
			"Do not wipe a data directory to get a node started. If a majority of the disks is lost, see `carillon cluster rescue` in the runbook."},
	"node-silent": {"A node is unreachable",
		"Its shards have new leaders if a majority is up. Start the node. If its disk is lost and every shard has a leader, start it " +
			"with an empty data directory; do not restore it from a backup."},
	"isolated": {"A node cannot reach a majority",
		"The other nodes may still be serving. Open the console of one of them before you restart anything."},
	"link-cut": {"Two nodes reach each other only through a third",
		"Everything works, but now depends on that node. Do not stop it. Check the firewalls, routes and DNS between the two."},
	"two-voters": {"Some shards have fewer than three replicas",
		"Do not stop another node. Start any node that is down, and wait until new replicas are filled."},
	"zone-majority": {"The loss of one zone would stop the cluster or some shards",
		"Run nodes in at least three zones, and give every node a `--locality`. Replicas and voters then spread by themselves."},
	"connector-failing": {"A relay, notification or outbox cannot deliver",
		"The Cluster page shows the cause. Fix the destination, database or secret file, and the connector continues by itself."},
	"sequence-stalled": {"A sequence is waiting for a dead letter",
		"Its later jobs stay blocked. Fix the cause and requeue the dead letter, or purge it to continue without it."},
	"store-lag": {"A replica is far behind",
		"If the lag on the Cluster page is shrinking, wait. Otherwise check that node's disk, CPU and network, or drain it."},
	"disk": {"A disk is nearly full",
		"Free space or enlarge the volume. To store less, shorten the retention of queues, or purge dead letters."},
	"disk-stalled": {"A disk stalls",
		"Clients use the other nodes, if one is healthy. Check the kernel's log, the volume's I/O limits, and snapshots that freeze it."},
	"node-slow": {"A node is much slower than the others",
		"It hands its shards to the other nodes. Check its disk's latency, its CPU limit, and what else runs on its machine."},
	"disk-forecast": {"A disk is filling up",
		"New work will be rejected when it reaches its reserve. Enlarge the volume or add nodes. " +
			"A shorter retention helps only with executions that finish afterwards."},
	"disk-reserve": {"New work is rejected because a disk is below its reserve",
		"Accepted jobs keep running, and recurring ones keep using space. Free space or enlarge the volume; " +
			"new work is then accepted again without a restart."},
	"clock":        {"A node's clock jumped", "The node fires nothing until its time is corrected. Run NTP on every machine."},
	"clock-offset": {"The nodes' clocks differ", "Correct the time, and run NTP on every machine."},
	"control-plane": {"The control plane is impaired",
		"Jobs keep running, but settings and tokens cannot be changed. Start the nodes that are down, and check the logs and disks."},
	"slot-map": {"The control plane's slot map is missing or differs",
		"The node continues with its own copy. Follow the runbook to rebuild the control plane from the shards."},
	"foreign-peer": {"A peer runs as a separate cluster",
		"Jobs sent to it are not part of this cluster. Correct `--peers`. To make it join instead, save its jobs with " +
			"`carillon jobs export` before you start it with an empty data directory."},
	"expander": {"The next runs of cron jobs are not being computed",
		"Search the node's log for errors about expanding cron jobs, and check its disk for slow writes."},
	"corrupt-row": {"A stored row cannot be decoded",
		"Calls that read it fail. Find it with `carillon cluster verify`, then see the plan of `carillon cluster repair`."},
	"verify": {"Verification found a problem",
		"Save the findings with `carillon cluster verify -o json`. Then see the plan of `carillon cluster repair`, and run it with `--apply`."},
	"verify-incomplete": {"A verification could not check everything",
		"Fix the cause that the message names, then run `carillon cluster verify`."},
	"verify-overdue": {"Some shards are overdue for verification",
		"Run `carillon cluster verify`. If it passes, raise `--verify-every` or add nodes."},
	"split-failed": {"The split of a shard failed",
		"The shard serves as before. Fix the cause and run `carillon cluster split SHARD` again, or add `--cancel` to dismiss the alarm."},
	"split-blocked": {"An automatic split cannot start",
		"The shard keeps serving. Remove the obstacle that the message names, or keep the shards as they are with `carillon cluster auto-split off`."},
	"archive-pruning": {"Old backup files cannot be deleted",
		"Jobs are not affected, but the archive keeps growing. Allow the nodes to replace and delete its files."},
	archiveAlarm: {"The continuous backup is behind",
		"Jobs are not affected, but changes after the recovery point have no backup. Fix the cause that the message names; the nodes then catch up."},
	standbyAlarm: {"The standby region is behind",
		"Jobs are not affected, but a failover now would lose more. `carillon region status --shards` names the nodes; check them and their link."},
	"quarantine": {"The restored cluster is in quarantine",
		"Nothing fires until it is released. Stop the old cluster, review `carillon backup status`, then run `carillon backup release`."},
	"restore-incomplete": {"The restore is waiting for nodes",
		"Their shards are unavailable, and the cluster cannot be released. Run `carillon backup restore --plan` on each, and start it."},
	"event-consumer": {"An event consumer has missed events",
		"Jobs are not affected. Run `carillon events consumers reset NAME --oldest` and restart the consumer, or delete it."},
	"tls-certificate": {"The TLS certificate needs attention",
		"Replace the files that the message names. Do not restart the node while they are unusable."},
	"oidc-issuer": {"The keys of an identity provider cannot be fetched",
		"Known keys keep working until the node restarts. Check the provider, the network and the node's OIDC settings."},
	"access-stale": {"A node may have missed revocations", "Restore its connection to the control plane, or stop it if a revocation is urgent."},
	"token-expiry": {"An API token has expired or is about to", "Create a new token, give it to the caller, and revoke the old one."},
	"denials": {"A caller is being denied repeatedly",
		"Look for an expired token or a missing grant in the audit log. If the calls are not expected, revoke the token or block the address."},
	"not-found": {"A caller asks for many things that do not exist",
		"It may use the wrong tenant, poll for deleted jobs, or be guessing ids."},
}

// maxAlarmMessages limits the messages that are shown for one alarm. Each node may have its own.
const maxAlarmMessages = 5

// alarmGroup is one alarm, with the reports of all nodes.
type alarmGroup struct {
	Name, Title string
	Remedy      []textPart
	Since       *timestamppb.Timestamp
	// Messages maps up to maxAlarmMessages distinct messages to the nodes that report them, and Omitted counts the other reports.
	Messages map[string]string
	Omitted  int
}

type textPart struct {
	Text   string
	IsCode bool
}

// groupAlarms returns the alarms of a cluster, which may be nil, in the order in which they are first reported.
func groupAlarms(cluster *v1.GetClusterResponse) (groups []alarmGroup) {
	alarms := cluster.GetAlarms()
	leaderless := 0
	for _, shard := range cluster.GetShards() {
		if shard.Leader == "" {
			leaderless++
		}
	}
	if leaderless > 0 {
		message := fmt.Sprintf("no leader for %d of %s", leaderless, plural(len(cluster.Shards), "shard"))
		alarms = slices.Concat([]*v1.Alarm{{Name: noLeaderAlarm, Message: message}}, alarms)
	}
	for _, a := range alarms {
		i := slices.IndexFunc(groups, func(g alarmGroup) bool { return g.Name == a.Name })
		if i < 0 {
			i, groups = len(groups), append(groups, newAlarmGroup(a))
		}
		groups[i].add(a)
	}
	return groups
}

func newAlarmGroup(a *v1.Alarm) alarmGroup {
	guide := alarmGuides[a.Name] // a newer node may raise an alarm that this one does not know
	g := alarmGroup{Name: a.Name, Title: cmp.Or(guide.title, a.Name), Since: a.Since, Messages: map[string]string{}}
	for i, text := range strings.Split(cmp.Or(guide.remedy, "See the runbook."), "`") {
		g.Remedy = append(g.Remedy, textPart{Text: text, IsCode: i%2 == 1})
	}
	return g
}

func (g *alarmGroup) add(a *v1.Alarm) {
	if a.Since != nil && a.Since.AsTime().Before(g.Since.AsTime()) {
		g.Since = a.Since
	}
	switch nodes, isKnown := g.Messages[a.Message]; {
	case isKnown:
		g.Messages[a.Message] = nodes + ", " + a.Node
	case len(g.Messages) < maxAlarmMessages:
		g.Messages[a.Message] = a.Node
	default:
		g.Omitted++
	}
}
