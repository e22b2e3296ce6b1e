package observe

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/node/internal/admin"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/gateway"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
)

// ClusterCollector reads the metrics that only a node with peers has.
type ClusterCollector struct {
	Local    *hosted.Shards
	Peers    *cluster.Peers
	Network  *cluster.Network
	Gateway  *gateway.Gateway
	Status   *admin.Status
	Watchdog *cluster.Watchdog
}

// progressTimeout is how long a scrape waits for the replica loop.
const progressTimeout = time.Second

// Describe sends nothing, which makes this an unchecked collector.
func (*ClusterCollector) Describe(chan<- *prometheus.Desc) {}

// Collect sends the current values.
func (c *ClusterCollector) Collect(out chan<- prometheus.Metric) {
	suspect, silent, open := 0, 0, 0
	for _, p := range c.Peers.Status() {
		if p.Suspect {
			suspect++
		}
		if p.SilentFor >= silentAlarm {
			silent++
		}
		if c.Gateway.Router.Open(p.Store) {
			open++
		}
	}
	gauge(out, "carillon_peers", "Other nodes known to this node.", float64(len(c.Peers.Others())))
	gauge(out, "carillon_peers_suspect", "Other nodes suspected to be down or stalled.", float64(suspect))
	gauge(out, "carillon_peers_silent", "Other nodes that have sent no heartbeat for ten seconds.", float64(silent))
	gauge(out, "carillon_peers_relayed", "Other nodes that this one reaches only through a third.", float64(len(c.Peers.Relayed())))
	gauge(out, "carillon_peers_breaker_open", "Other nodes whose circuit breaker is open, so that calls to them fail immediately.", float64(open))
	gauge(out, "carillon_node_delay_seconds", "Median time that work waited for this node's CPU or disk in the last three seconds.",
		c.Watchdog.Delay().Seconds())
	collectEvents(out, c.Local.Host.Counters().Events)
	c.collectTraffic(out)
	c.collectLag(out)
	c.collectCatchUps(out)
	voter, learner := c.Status.Role()
	gauge(out, "carillon_control_voter", "1 if this node votes in the control plane.", boolean(voter))
	gauge(out, "carillon_control_learner", "1 while this node is a learner (a non-voting member) of the control plane.", boolean(learner))
	gauge(out, "carillon_controller", "1 on the node that places replicas.", boolean(c.Status.IsController()))
}

func (c *ClusterCollector) collectTraffic(out chan<- prometheus.Metric) {
	sent := c.Network.Transport.Counters()
	counter(out, "carillon_peer_frames_sent_total", "Frames sent to other nodes.", float64(sent.FramesSent))
	counter(out, "carillon_peer_frames_received_total", "Frames received from other nodes.", float64(sent.FramesReceived))
	counter(out, "carillon_peer_bytes_sent_total", "Bytes sent to other nodes, excluding snapshots and calls.", float64(sent.BytesSent))
	counter(out, "carillon_peer_bytes_received_total", "Bytes received from other nodes, excluding snapshots and calls.", float64(sent.BytesReceived))
	counter(out, "carillon_peer_dropped_total", "Frames and messages for other nodes that were dropped instead of sent.", float64(sent.Dropped))
	calls := c.Gateway.Router.Counters()
	counter(out, "carillon_forwarded_calls_total", "Calls to other nodes.", float64(calls.Calls))
	counter(out, "carillon_forwarded_calls_failed_total", "Calls to other nodes that got no response.", float64(calls.CallsFailed))
	counter(out, "carillon_forwarded_commands_total", "Commands forwarded to the nodes that lead their shards.", float64(calls.Commands))
	counter(out, "carillon_forwarded_polls_total", "Claims forwarded to leaders on other nodes.", float64(calls.Polls))
	counter(out, "carillon_forwarded_leases_total", "Leases obtained by forwarded claims.", float64(calls.Leases))
	counter(out, "carillon_hints_received_total", "Hints received from other nodes that a queue has ready executions.", float64(calls.Hints))
	counter(out, "carillon_hints_sent_total", "Hints sent to other nodes that a queue has ready executions.", float64(c.Gateway.HintsSent()))
	t := c.Network.Snapshots.Counters()
	counter(out, "carillon_snapshots_sent_total", "Shard snapshots sent completely.", float64(t.Sent))
	counter(out, "carillon_snapshots_received_total", "Shard snapshots received completely.", float64(t.Received))
	counter(out, "carillon_snapshot_bytes_sent_total", "Bytes of snapshots sent.", float64(t.BytesSent))
	counter(out, "carillon_snapshot_bytes_received_total", "Bytes of snapshots received.", float64(t.BytesReceived))
	m := c.Local.Engine.Metrics()
	counter(out, "carillon_store_imports_total", "Imports of a shard's rows that were started.", float64(m.Imports))
	counter(out, "carillon_store_installs_total", "Imports that replaced a shard's rows.", float64(m.Installs))
}

func (c *ClusterCollector) collectCatchUps(out chan<- prometheus.Metric) {
	var kept uint64
	for _, s := range c.Local.Host.Status() {
		kept += s.CatchUpLogBytes
	}
	gauge(out, "carillon_catch_up_log_bytes", "Bytes of raft logs kept for replicas that are catching up from a snapshot.", float64(kept))
	counter(out, "carillon_catch_ups_abandoned_total", "Times that the log for such a replica was released before the replica had caught up.",
		float64(c.Local.Host.Counters().CatchUpsAbandoned))
}

// collectLag sends the replication progress of the shards that this node leads, or nothing if the replica loop does not
// respond in time.
func (c *ClusterCollector) collectLag(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), progressTimeout)
	defer cancel()
	progress, err := c.Local.Host.Progress(ctx)
	if err != nil {
		return
	}
	dropStandbys(progress, c.Gateway.Placement, c.Peers)
	lag, learners := uint64(0), 0
	for _, all := range progress {
		for _, p := range all {
			lag = max(lag, p.Lag)
			if p.Learner {
				learners++
			}
		}
	}
	gauge(out, "carillon_replication_lag_entries", "Largest lag of any replica but a standby, in log entries, among the shards that this node leads.", float64(lag))
	gauge(out, "carillon_learners", "Learners (non-voting replicas) of the shards that this node leads, without standbys.", float64(learners))
}
