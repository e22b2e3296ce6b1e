package observe

import (
	"cmp"
	"maps"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/node/dispatch"
)

const (
	// maxQueueMetrics limits how many queues have their own series. Using a name creates a queue, and a monitoring system keeps
	// every series permanently.
	maxQueueMetrics = 500
	// otherQueues is the label for the sum of the remaining queues. It is not a valid queue name.
	otherQueues = "~other"
)

// queueMetric holds the statistics of one queue.
type queueMetric struct {
	name  string
	depth dispatch.QueueStats
}

// busiestQueues returns the queues that have their own series, longest first, followed by the sum of any others.
func busiestQueues(all map[string]dispatch.QueueStats) []queueMetric {
	list := make([]queueMetric, 0, len(all))
	for _, name := range slices.Sorted(maps.Keys(all)) {
		list = append(list, queueMetric{name, all[name]})
	}
	slices.SortStableFunc(list, func(a, b queueMetric) int { return cmp.Compare(b.depth.Ready, a.depth.Ready) })
	if len(list) <= maxQueueMetrics {
		return list
	}
	rest := queueMetric{name: otherQueues}
	for _, q := range list[maxQueueMetrics:] {
		rest.depth.Ready += q.depth.Ready
		if at := q.depth.OldestNominalMS; q.depth.Ready > 0 && at > 0 && (rest.depth.OldestNominalMS == 0 || at < rest.depth.OldestNominalMS) {
			rest.depth.OldestNominalMS = at
		}
	}
	return append(list[:maxQueueMetrics:maxQueueMetrics], rest)
}

// collectQueues sends the metrics of the queues, with ages relative to nowMS.
func collectQueues(out chan<- prometheus.Metric, all map[string]dispatch.QueueStats, nowMS int64) {
	for _, q := range busiestQueues(all) {
		out <- prometheus.MustNewConstMetric(descQueueReady, prometheus.GaugeValue, float64(q.depth.Ready), q.name)
		age := 0.0
		if q.depth.Ready > 0 && q.depth.OldestNominalMS > 0 {
			age = float64(max(nowMS-q.depth.OldestNominalMS, 0)) / 1000
		}
		out <- prometheus.MustNewConstMetric(descQueueOldest, prometheus.GaugeValue, age, q.name)
	}
}
