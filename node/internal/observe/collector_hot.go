package observe

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/internal/admin"
	"github.com/carillon-scheduler/carillon/rpc"
)

const (
	// At most maxHotMetrics tenants and keys have a series, and only if they have at least 1/hotParts of the total. Otherwise a
	// monitoring system would collect series without end where nothing is hot.
	maxHotMetrics = 10
	hotParts      = 100
)

var (
	tenantLabels      = []string{"tenant"}
	keyLabels         = []string{"tenant", "queue", "fairness_key"}
	descTenantStarted = prometheus.NewDesc("carillon_hot_tenant_started", "Starts of the last minute by tenant, of the ten with most.", tenantLabels, nil)
	descTenantReady   = prometheus.NewDesc("carillon_hot_tenant_ready", "Ready executions by tenant, of the ten with most.", tenantLabels, nil)
	descKeyStarted    = prometheus.NewDesc("carillon_hot_key_started", "Starts of the last minute by fairness key, of the ten with most.", keyLabels, nil)
	descKeyReady      = prometheus.NewDesc("carillon_hot_key_ready", "Ready executions by fairness key, of the ten with most.", keyLabels, nil)
)

// collectHot sends the figures of the hottest tenants and fairness keys.
func collectHot(out chan<- prometheus.Metric, tenants, keys []rpc.HotSpot, all dispatch.Load) {
	send := func(desc *prometheus.Desc, of func(rpc.HotSpot) int64, list []rpc.HotSpot, sum int64, labels func(rpc.HotSpot) []string) {
		for _, h := range admin.Top(of, list, maxHotMetrics, (sum+hotParts-1)/hotParts) {
			out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(of(h)), labels(h)...)
		}
	}
	ofTenant := func(h rpc.HotSpot) []string { return []string{h.Tenant} }
	ofKey := func(h rpc.HotSpot) []string { return []string{h.Tenant, h.Queue, h.FairnessKey} }
	send(descTenantStarted, admin.ByStarts, tenants, all.Started, ofTenant)
	send(descTenantReady, admin.ByReady, tenants, all.Ready, ofTenant)
	send(descKeyStarted, admin.ByStarts, keys, all.Started, ofKey)
	send(descKeyReady, admin.ByReady, keys, all.Ready, ofKey)
	gauge(out, "carillon_hottest_tenant_share", "Part of the starts of the last minute that the tenant with most of them had, 0 to 1.", share(tenants, all))
	gauge(out, "carillon_hottest_key_share", "Part of the starts of the last minute that the fairness key with most of them had, 0 to 1.", share(keys, all))
}

// share is the part of all starts that one of the list had at most.
func share(list []rpc.HotSpot, all dispatch.Load) float64 {
	top := admin.Top(admin.ByStarts, list, 1, 1)
	if len(top) == 0 {
		return 0
	}
	return float64(top[0].Started) / float64(max(all.Started, top[0].Started))
}
