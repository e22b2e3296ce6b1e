package observe

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/node/internal/admission"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

// maxQuotaMetrics limits how many tenants usage their own series. The first ones by name are chosen.
const maxQuotaMetrics = 500

var (
	descAdmissionRefused = prometheus.NewDesc("carillon_admission_refused_total",
		"Creates and triggers rejected because jobs fire late (lag), their queue's backlog is too old (age) or a disk is below its reserve (disk).",
		[]string{"why"}, nil)
	descTenantUsage = prometheus.NewDesc("carillon_tenant_usage",
		"Usage of the first 500 tenants with a quota, in the shards that this node leads.", []string{"tenant", "of"}, nil)
	descTenantQuota = prometheus.NewDesc("carillon_tenant_quota", "Cluster-wide quota of the tenants in carillon_tenant_usage.", []string{"tenant", "of"}, nil)
)

func collectAdmission(out chan<- prometheus.Metric, s admission.Stats, tenants []*clusterv1.MeteredTenant) {
	gauge(out, "carillon_firing_lag_seconds", "How far firing is behind in the shards that this node leads, excluding deferred jobs; 0 below one second.", s.FiringLag.Seconds())
	out <- prometheus.MustNewConstMetric(descAdmissionRefused, prometheus.CounterValue, float64(s.RejectedByLag), "lag")
	out <- prometheus.MustNewConstMetric(descAdmissionRefused, prometheus.CounterValue, float64(s.RejectedByAge), "age")
	out <- prometheus.MustNewConstMetric(descAdmissionRefused, prometheus.CounterValue, float64(s.RejectedByDisk), "disk")
	counter(out, "carillon_quota_refused_total", "Submissions from tenants over their quota, including retries.", float64(s.RejectedByQuota))
	for _, t := range tenants[:min(len(tenants), maxQuotaMetrics)] {
		for _, f := range [...]struct {
			of    string
			usage int64
			quota uint64
		}{
			{"pending_jobs", t.GetUsage().GetPendingJobs(), t.GetQuota().GetMaxPendingJobs()},
			{"ready_executions", t.GetUsage().GetReadyExecutions(), t.GetQuota().GetMaxReadyExecutions()},
			{"stored_bytes", t.GetUsage().GetStoredBytes(), t.GetQuota().GetMaxStoredBytes()},
		} {
			out <- prometheus.MustNewConstMetric(descTenantUsage, prometheus.GaugeValue, float64(f.usage), t.GetTenant(), f.of)
			if f.quota > 0 {
				out <- prometheus.MustNewConstMetric(descTenantQuota, prometheus.GaugeValue, float64(f.quota), t.GetTenant(), f.of)
			}
		}
	}
}
