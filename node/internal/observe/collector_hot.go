package observe

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/internal/admin"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const (
	// At most maxHotMetrics tenants and keys have a series, and only if they have at least 1/hotShareDivisor of the total.
	// Otherwise a monitoring system would accumulate series without limit when the load is evenly spread.
	maxHotMetrics   = 10
	hotShareDivisor = 100
)

var (
	tenantLabels      = []string{"tenant"}
	keyLabels         = []string{"tenant", "queue", "fairness_key"}
	descTenantStarted = prometheus.NewDesc("carillon_hot_tenant_started", "Executions started in the last minute, for the top ten tenants.", tenantLabels, nil)
	descTenantReady   = prometheus.NewDesc("carillon_hot_tenant_ready", "Ready executions, for the top ten tenants.", tenantLabels, nil)
	descKeyStarted    = prometheus.NewDesc("carillon_hot_key_started", "Executions started in the last minute, for the top ten fairness keys.", keyLabels, nil)
	descKeyReady      = prometheus.NewDesc("carillon_hot_key_ready", "Ready executions, for the top ten fairness keys.", keyLabels, nil)
)

// collectHot sends the metrics of the busiest tenants and fairness keys.
func collectHot(out chan<- prometheus.Metric, tenants, keys []backend.HotSpot, all dispatch.Load) {
	send := func(desc *prometheus.Desc, of func(backend.HotSpot) int64, list []backend.HotSpot, sum int64, labels func(backend.HotSpot) []string) {
		for _, h := range admin.Top(of, list, maxHotMetrics, (sum+hotShareDivisor-1)/hotShareDivisor) {
			out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(of(h)), labels(h)...)
		}
	}
	ofTenant := func(h backend.HotSpot) []string { return []string{h.Tenant} }
	ofKey := func(h backend.HotSpot) []string { return []string{h.Tenant, h.Queue, h.FairnessKey} }
	send(descTenantStarted, admin.ByStarts, tenants, all.Started, ofTenant)
	send(descTenantReady, admin.ByReady, tenants, all.Ready, ofTenant)
	send(descKeyStarted, admin.ByStarts, keys, all.Started, ofKey)
	send(descKeyReady, admin.ByReady, keys, all.Ready, ofKey)
	gauge(out, "carillon_hottest_tenant_share", "The busiest tenant's fraction of the executions started in the last minute, from 0 to 1.", share(tenants, all))
	gauge(out, "carillon_hottest_key_share", "The busiest fairness key's fraction of the executions started in the last minute, from 0 to 1.", share(keys, all))
}

// share returns the largest fraction of all starts that belongs to one element of list.
func share(list []backend.HotSpot, all dispatch.Load) float64 {
	top := admin.Top(admin.ByStarts, list, 1, 1)
	if len(top) == 0 {
		return 0
	}
	return float64(top[0].Started) / float64(max(all.Started, top[0].Started))
}
