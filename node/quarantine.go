package node

import (
	"maps"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/replica"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// newQuarantine creates the parts that keep restored shards idle and release them.
func (n *Node) newQuarantine(c *core) *hosted.QuarantineGate {
	gate := hosted.NewQuarantineGate(c.alarms)
	releaser := &hosted.QuarantineReleaser{Gate: gate, Local: n.local, Calendar: n.zones.Calendar(), Logger: n.logger}
	c.addLoop("release from quarantine", releaser.Run)
	c.addMetrics(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "carillon_quarantined_shards", Help: "Shards led by this node that were restored from a backup and have not been released.",
	}, func() float64 { return float64(len(gate.Shards())) }))
	return gate
}

// quarantinePlanner hides the entries of quarantined shards from the dispatcher, which would try to lease the jobs that they create.
type quarantinePlanner struct {
	replica.Planner
	local *hosted.Shards
}

func (p quarantinePlanner) PlanEntries(next map[uint32][]*storagev1.Command) time.Duration {
	maps.DeleteFunc(next, func(shard uint32, _ []*storagev1.Command) bool { return p.local.Quarantine.Has(shard) })
	return p.Planner.PlanEntries(next)
}

// idleRows is the dispatcher's view of a shard in quarantine. Its scans find no timers, leases or ready executions, so the shard
// counts as loaded and polls wait, but nothing is proposed to it.
type idleRows struct{ dispatch.Rows }

func (idleRows) Scan(_, _ []byte, _ func(key, value []byte) bool) {}
