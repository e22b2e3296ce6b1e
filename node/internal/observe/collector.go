package observe

import (
	"cmp"
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/expand"
	"github.com/carillon-scheduler/carillon/node/internal/admin"
	"github.com/carillon-scheduler/carillon/node/internal/admission"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// Collector is the Prometheus collector for the metrics that every node has. It reads the state of the node's parts at each
// scrape, and is safe for concurrent use.
type Collector struct {
	Local     *hosted.Shards
	Plane     control.Plane
	Expander  *expand.Expander
	Admission *admission.Controller
	Status    *admin.Status
	Verifier  *admin.Verifier
	Zones     *TimeZones
	Alarms    *alarm.Board
}

// metaGauges are sums over the meta rows of the replicas on this node.
var metaGauges = []metaGauge{
	gaugeOf("carillon_jobs", "Jobs that exist.", (*storagev1.Meta).GetJobs),
	gaugeOf("carillon_executions_waiting", "One-shot jobs that are not due yet.", (*storagev1.Meta).GetWaiting),
	gaugeOf("carillon_executions_ready", "Executions waiting for a worker. Only a shard's leader counts deferred jobs as ready.", (*storagev1.Meta).GetReady),
	gaugeOf("carillon_executions_leased", "Executions leased to workers.", (*storagev1.Meta).GetLeased),
	gaugeOf("carillon_executions_retrying", "Executions waiting for their next attempt, except suspended ones.", func(m *storagev1.Meta) uint64 {
		return m.GetRetrying() - min(m.GetRetrying(), m.GetSuspended())
	}),
	gaugeOf("carillon_executions_suspended", "Executions that sleep, or wait for a signal or a child.", (*storagev1.Meta).GetSuspended),
	gaugeOf("carillon_executions_held", "Executions that are ready but whose job is paused.", (*storagev1.Meta).GetHeld),
	gaugeOf("carillon_executions_blocked", "Executions that are due but wait for an earlier job of their sequence.", (*storagev1.Meta).GetBlocked),
	gaugeOf("carillon_sequences_stalled", "Sequences whose first job is a dead letter.", (*storagev1.Meta).GetStalledSequences),
	gaugeOf("carillon_workflows_running", "Workflow runs that have started and not finished.", (*storagev1.Meta).GetRunning),
	gaugeOf("carillon_jobs_parked", "Recurring jobs that wait for the end of a pause.", (*storagev1.Meta).GetParked),
	gaugeOf("carillon_dead_letters", "Dead letters stored.", (*storagev1.Meta).GetDead),
}

type metaGauge struct {
	desc  *prometheus.Desc
	value func(*storagev1.Meta) uint64
}

func gaugeOf(name, help string, value func(*storagev1.Meta) uint64) metaGauge {
	return metaGauge{prometheus.NewDesc(name, help, nil, nil), value}
}

var (
	descQueueReady  = prometheus.NewDesc("carillon_queue_ready", "Ready executions and deferred jobs by queue. Queues beyond the 500 longest are summed as ~other.", []string{"queue"}, nil)
	descQueueOldest = prometheus.NewDesc("carillon_queue_oldest_waiting_seconds", "Age of the oldest ready execution by queue.", []string{"queue"}, nil)
)

// Describe sends nothing, which makes this an unchecked collector. The set of series depends on the queues that exist.
func (*Collector) Describe(chan<- *prometheus.Desc) {}

// Collect sends the current values.
func (c *Collector) Collect(out chan<- prometheus.Metric) {
	c.collectMeta(out)
	c.collectReplicas(out)
	c.collectDispatcher(out)
	c.collectExpander(out)
	c.Zones.collect(out, c.Local.Clock.Now())
	runs, problems := c.Verifier.Counts()
	counter(out, "carillon_verify_runs_total", "Shard verifications requested by this node.", float64(runs))
	counter(out, "carillon_verify_violations_total", "Violations found by the shard verifications that this node requested.", float64(problems))
	m := c.Local.Engine.Metrics()
	gauge(out, "carillon_store_disk_bytes", "Bytes of the store on disk.", float64(m.DiskBytes))
	gauge(out, "carillon_store_wal_bytes", "Bytes of the store's write-ahead log.", float64(m.WALBytes))
	gauge(out, "carillon_store_memtable_bytes", "Bytes of memtables.", float64(m.MemTableBytes))
	gauge(out, "carillon_store_cache_bytes", "Bytes of the block cache.", float64(m.CacheBytes))
	gauge(out, "carillon_store_l0_sublevels", "Sublevels of level 0: high values slow reads and writes.", float64(m.L0Sublevels))
	gauge(out, "carillon_store_compaction_debt_bytes", "Estimated bytes that remain to be compacted.", float64(m.CompactionDebt))
	counter(out, "carillon_store_write_stalls_total", "Write stalls in the store.", float64(m.WriteStalls))
	counter(out, "carillon_store_compaction_yielded_seconds_total", "Time that compactions were paused in favour of due jobs.", m.Yielded.Seconds())
	gauge(out, "carillon_clock_held", "1 while firing is suspended because the clock is not trusted.", boolean(!c.Local.Clock.MayFire()))
	gauge(out, "carillon_clock_virtual", "1 on a development server whose virtual clock moves only when it is advanced.", boolean(c.Status.VirtualClock))
	gauge(out, "carillon_clock_seconds", "Time by which jobs are scheduled, in seconds since the Unix epoch.", float64(c.Local.Clock.Now())/1000)
	gauge(out, "carillon_alarms", "Alarms currently raised on this node.", float64(len(c.Alarms.List())))
	h := c.Plane.Health(context.Background())
	gauge(out, "carillon_control_quorum", "1 while the control plane has a quorum and responds.", boolean(h.Quorum))
	gauge(out, "carillon_control_db_bytes", "Bytes of the control plane's database.", float64(h.DBBytes))
}

// collectMeta sends the metrics stored in the shards' meta rows. On a single node these include the event counters: it has the
// only replica of every shard, so the stored totals are exact and survive a restart. In a cluster they would count each event
// once per replica, and decrease when a replica moves away.
func (c *Collector) collectMeta(out chan<- prometheus.Metric) {
	// In this order, the snapshot has the rows of every replica, and the map knows of every parent that has been deleted.
	replicas := c.Local.Host.Status()
	snapshot, err := c.Local.Engine.NewSnapshot()
	if err != nil {
		return
	}
	defer snapshot.Close()
	metas := countedMetas(c.Local.Map.Current(), func(id uint32) *storagev1.Meta {
		r := store.NewReader(snapshot, id)
		meta := rows.ReadMeta(r)
		err = cmp.Or(err, r.Err())
		return meta
	})
	if err != nil {
		return // omit the values rather than report partial sums: counters must not decrease
	}
	sums := make([]uint64, len(metaGauges))
	var stored fsm.Totals
	due := c.Status.Due.Timers()
	for id, meta := range metas {
		due[id].CountAsReady(meta)
		for i, g := range metaGauges {
			sums[i] += g.value(meta)
		}
		stored.AddGrowth(fsm.Totals{}, fsm.TotalsOf(meta))
	}
	level := uint32(bound.MaxLevel)
	for _, s := range replicas {
		if meta, ok := metas[s.Shard]; ok {
			level = min(level, meta.GetLevel())
		}
	}
	gauge(out, "carillon_level", "Lowest state machine level among the replicas on this node.", float64(level))
	for i, g := range metaGauges {
		out <- prometheus.MustNewConstMetric(g.desc, prometheus.GaugeValue, float64(sums[i]))
	}
	if !c.Status.Clustered {
		collectEvents(out, stored)
	}
}

// countedMetas returns the meta rows that count each local job once. A node may learn of a split before its replica has made the
// children, and keeps the parent for a while afterwards. So a child replaces its ancestors as soon as it has a meta row.
func countedMetas(m *shard.Map, read func(id uint32) *storagev1.Meta) map[uint32]*storagev1.Meta {
	metas := map[uint32]*storagev1.Meta{}
	for _, id := range m.First().Shards() {
		metas[id] = read(id)
	}
	for _, split := range m.Splits() {
		for _, child := range []uint32{split.Heir, split.Other} {
			if meta := read(child); meta.GetBirth() != nil {
				metas[child] = meta
				for s, ok := split, true; ok; s, ok = m.BirthOf(s.Parent) {
					delete(metas, s.Parent)
				}
			}
		}
	}
	return metas
}

func (c *Collector) collectReplicas(out chan<- prometheus.Metric) {
	counts := c.Local.Host.Counters()
	rows := counts.Rows
	var logBytes uint64
	established, degraded := 0, 0
	for _, s := range c.Local.Host.Status() {
		logBytes += s.LogBytes
		if s.Established {
			established++
		}
		if s.Degraded {
			degraded++
		}
	}
	counter(out, "carillon_store_key_writes_total", "Rows set and deleted by the state machines.", float64(rows.KeyWrites))
	counter(out, "carillon_store_gets_total", "Rows that state machines read from the store.", float64(rows.Gets))
	counter(out, "carillon_store_cache_hits_total", "Rows that state machines found in the row cache.", float64(rows.CacheHits))
	counter(out, "carillon_store_scans_total", "Range scans by the state machines.", float64(rows.Scans))
	counter(out, "carillon_store_scanned_rows_total", "Rows visited by the state machines' range scans.", float64(rows.ScannedRows))
	gauge(out, "carillon_raft_log_bytes", "Bytes of raft logs retained.", float64(logBytes))
	gauge(out, "carillon_shards_led", "Shards with an established leader on this node.", float64(established))
	gauge(out, "carillon_shards_degraded", "Shards led without a lease in the control plane.", float64(degraded))
	counter(out, "carillon_raft_entries_total", "Log entries proposed.", float64(counts.EntriesProposed))
	counter(out, "carillon_raft_commands_total", "Commands proposed.", float64(counts.CommandsProposed))
	counter(out, "carillon_raft_bytes_total", "Bytes of log entries proposed.", float64(counts.BytesProposed))
	counter(out, "carillon_raft_turns_total", "Iterations of the replica loop.", float64(counts.Turns))
	counter(out, "carillon_raft_syncs_total", "Iterations of the replica loop that waited for a disk sync.", float64(counts.Syncs))
	counter(out, "carillon_raft_shed_total", "Commands rejected because their shard's proposal queue was full, or too long to accept new work.", float64(counts.Shed))
	counter(out, "carillon_raft_refused_total", "Commands rejected before they were proposed.", float64(counts.Refused))
	counter(out, "carillon_raft_ambiguous_total", "Commands whose outcome is unknown because leadership was lost.", float64(counts.Ambiguous))
}

func (c *Collector) collectDispatcher(out chan<- prometheus.Metric) {
	s := c.Local.Dispatcher.Stats()
	gauge(out, "carillon_wheel_timers", "Timers in the timing wheel.", float64(s.Timers))
	gauge(out, "carillon_polls_waiting", "Claims waiting for work.", float64(s.PollsWaiting))
	counter(out, "carillon_timer_rows_read_total", "Timer rows read into the wheel.", float64(s.TimerRowsRead))
	counter(out, "carillon_dispatched_total", "Leases granted to polls.", float64(s.LeasesGranted))
	counter(out, "carillon_dispatch_congested_total",
		"Times that a saturated node postponed storing a shard's due jobs as ready executions. Their order is not affected.", float64(s.Congested))
	behind := c.Status.Due.Behind()
	gauge(out, "carillon_behind_jobs", "Due jobs that wait because this node is overloaded; 0 until the oldest is a second late.", float64(behind.GetJobs()))
	gauge(out, "carillon_behind_seconds", "How long the oldest of carillon_behind_jobs has been due.", float64(behind.GetLatenessMs())/1000)
	collectQueues(out, s.Queues, c.Local.Clock.Now())
	tenants, keys, all := c.Status.HotSpots()
	collectHot(out, tenants, keys, all)
	collectAdmission(out, c.Admission.Stats(), c.Admission.Usage())
}

func (c *Collector) collectExpander(out chan<- prometheus.Metric) {
	s := c.Expander.Stats()
	counter(out, "carillon_expansions_total", "Expansions: computations of a cron job's next run times.", float64(s.Expanded))
	counter(out, "carillon_expansions_refused_total", "Expansions that were outdated or lost, and were retried.", float64(s.Refused))
	counter(out, "carillon_expansions_failed_total", "Cron jobs that could not be evaluated.", float64(s.Failed))
	counter(out, "carillon_expansions_wait_seconds_total", "Total time that cron jobs waited for an expansion.", float64(s.WaitedMS)/1000)
	counter(out, "carillon_expansions_passed_total", "Missed run times that the expander skipped.", float64(s.Passed))
	counter(out, "carillon_expander_busy_seconds_total", "Time that the expander spent working.", s.Busy.Seconds())
	gauge(out, "carillon_expander_waiting", "Cron jobs waiting for an expansion.", float64(s.Waiting))
	gauge(out, "carillon_expander_oldest_seconds", "Age of the oldest pending expansion.", s.Oldest.Seconds())
}

func gauge(out chan<- prometheus.Metric, name, help string, v float64) {
	out <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, nil), prometheus.GaugeValue, v)
}

func counter(out chan<- prometheus.Metric, name, help string, v float64) {
	out <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, nil), prometheus.CounterValue, v)
}

func boolean(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
