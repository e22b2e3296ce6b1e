package observe

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// demandTimeout limits how long an unavailable shard can delay a scrape.
const demandTimeout = 2 * time.Second

var descQueueDemand = prometheus.NewDesc("carillon_queue_demand",
	"Executions in the whole cluster that are running or could start now, given pauses and limits. One node reports it; aggregate with max.",
	[]string{"queue"}, nil)

// DemandCollector is the Prometheus collector for the demand of queues. A cluster-wide limit cannot be applied to one node's share,
// so the leader of the first shard counts all shards, and the other nodes report nothing. It is safe for concurrent use.
type DemandCollector struct {
	Local   *hosted.Shards
	Cluster shard.Source
}

// Describe sends nothing, which makes this an unchecked collector.
func (*DemandCollector) Describe(chan<- *prometheus.Desc) {}

// Collect sends the current values.
func (c *DemandCollector) Collect(out chan<- prometheus.Metric) {
	isComplete := c.Local.Serves(c.Cluster.Shards()[0]) && c.collectQueues(out)
	gauge(out, "carillon_queue_demand_complete",
		"1 if this node reports carillon_queue_demand for every queue that has any, so that a missing series means 0.", boolean(isComplete))
}

func (c *DemandCollector) collectQueues(out chan<- prometheus.Metric) (isComplete bool) {
	ctx, cancel := context.WithTimeout(context.Background(), demandTimeout)
	defer cancel()
	counted, err := reads.CountDemand(ctx, c.Cluster, "", c.Local.Clock.Now())
	if err != nil {
		return false
	}
	names := slices.Sorted(maps.Keys(counted.ByQueue))
	for _, name := range names[:min(len(names), maxQueueMetrics)] {
		d := counted.ByQueue[name]
		out <- prometheus.MustNewConstMetric(descQueueDemand, prometheus.GaugeValue, float64(d.Running+d.Startable()), name)
	}
	return !counted.More && len(names) <= maxQueueMetrics
}
