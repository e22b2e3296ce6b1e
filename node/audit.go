package node

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/node/internal/audit"
)

func (n *Node) newAuditLog(c *core, r routingParts) *audit.Log {
	cfg := audit.Config{
		Shards: r.gateway, HasLeader: r.leaders.Known, Now: n.local.Clock.Now, Node: n.cfg.Name, Logger: n.logger,
		Isolated: r.isolation.Active,
	}
	if !n.cfg.InMemory {
		cfg.Dir = n.cfg.DataDir
	}
	log := audit.New(cfg)
	c.addLoop("audit log", log.Run)
	c.addMetrics(auditCollectors(log)...)
	return log
}

func auditCollectors(log *audit.Log) []prometheus.Collector {
	return []prometheus.Collector{
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "carillon_audit_writes_total", Help: "Intents, outcomes and counts of denials that this node has stored in the audit log.",
		}, func() float64 { return float64(log.Stats().Written) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "carillon_audit_refused_total", Help: "Privileged calls that could not be recorded. Under enforce, they are refused.",
		}, func() float64 { return float64(log.Stats().Refused) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "carillon_audit_dropped_total", Help: "Outcomes that were discarded because they could be neither queued nor saved on disk.",
		}, func() float64 { return float64(log.Stats().Dropped) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "carillon_audit_pending", Help: "Audit records on this node that are waiting to be stored.",
		}, func() float64 { return float64(log.Stats().Pending) }),
	}
}
