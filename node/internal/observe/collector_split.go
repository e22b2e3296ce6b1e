package observe

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// SplitCollector reads the metrics about the shard map and the running split. It is safe for concurrent use.
type SplitCollector struct {
	Map *shard.LiveMap
	// Last and LastAuto are Last and LastAutoSplit of a backend.Splitter.
	Last     func() backend.Split
	LastAuto func() *backend.AutoSplit
}

// Describe sends nothing, which makes this an unchecked collector.
func (*SplitCollector) Describe(chan<- *prometheus.Desc) {}

// Collect sends the current values.
func (c *SplitCollector) Collect(out chan<- prometheus.Metric) {
	m, split := c.Map.Current(), c.Last()
	gauge(out, "carillon_shards", "Shards in this node's shard map.", float64(len(m.Shards())))
	gauge(out, "carillon_shard_map_version", "Version of this node's shard map. Each split raises it by one.", float64(m.Version()))
	gauge(out, "carillon_split_running", "1 while a shard of the cluster is being split.", boolean(split.Phase.Running()))
	if auto := c.LastAuto(); auto != nil {
		gauge(out, "carillon_auto_split_enabled", "1 if shards split automatically.", boolean(auto.Enabled))
		gauge(out, "carillon_auto_split_waiting", "1 while an automatic split is due but cannot start.", boolean(auto.Waiting != ""))
	}
	gauge(out, "carillon_split_copied_ratio", "Estimated share of the shard that its slowest replica has copied. 0 unless a split is running.",
		boolean(split.Phase.Running())*float64(split.CopiedPercent)/100)
}
