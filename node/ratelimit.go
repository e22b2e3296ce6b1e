package node

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/internal/admission"
)

func (n *Node) newRateLimiter(c *core) (*admission.RateLimiter, error) {
	limiter, err := admission.NewRateLimiter(n.cfg.Security.rateLimits())
	if err != nil {
		return nil, err
	}
	c.addLoop("burst alarms", func(ctx context.Context) error { return limiter.Run(ctx, c.alarms) })
	c.addMetrics(rateLimitCounters(limiter)...)
	return limiter, nil
}

// rateLimitCounters returns the limiter's metrics. Their labels are fixed, and name no caller or tenant.
func rateLimitCounters(limiter *admission.RateLimiter) []prometheus.Collector {
	var counters []prometheus.Collector
	for label, kind := range map[string]admission.RateKind{
		"address": admission.ByAddress, "identity": admission.ByIdentity, "tenant": admission.ByTenant,
		"failed_authentication": admission.ByFailure,
	} {
		counters = append(counters, prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "carillon_rate_limited_total", Help: "Calls refused by a rate limit.", ConstLabels: prometheus.Labels{"limit": label},
		}, func() float64 { return float64(limiter.Limited(kind)) }))
	}
	for label, incident := range map[string]access.Incident{
		"unauthenticated": access.Unauthenticated, "denied": access.Denied, "would_deny": access.WouldDeny, "not_found": access.NotFound,
	} {
		counters = append(counters, prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "carillon_access_incidents_total", ConstLabels: prometheus.Labels{"kind": label},
			Help: "Calls that were unauthenticated, denied, served only because of report mode, or for something that does not exist.",
		}, func() float64 { return float64(limiter.Incidents(incident)) }))
	}
	return counters
}
