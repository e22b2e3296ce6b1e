package console

import (
	"context"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// overviewRows is the length of the overview's lists.
	overviewRows = 6
	// overviewListTimeout limits the wait for those lists. They need every shard, and must not delay the alarms during an outage.
	overviewListTimeout = 3 * time.Second
)

type overview struct {
	// IsForTenant is set if the charts show only the current tenant.
	IsForTenant bool
	Throughput  throughput
	// Cluster is nil if the visitor may not read the whole cluster.
	Cluster    *v1.GetClusterResponse
	ReadyNodes int
	Attention  attention
	Failures   *v1.ListFailuresResponse
	Upcoming   *v1.ListUpcomingRunsResponse

	ClusterProblem, FailuresProblem, UpcomingProblem *problem
}

// overviewPage shows the sections that can be loaded, and an error in place of each other one.
func overviewPage(r *request) error {
	o := overview{IsForTenant: r.value("tenant") != "" && r.value("charts") != "all" || r.value("charts") == "tenant"}
	lists := *r
	var cancel context.CancelFunc
	lists.ctx, cancel = context.WithTimeout(r.ctx, overviewListTimeout)
	defer cancel()

	var loading sync.WaitGroup
	loading.Go(func() {
		tenant := ""
		if o.IsForTenant {
			tenant = r.tenant
		}
		o.Throughput = throughputCharts(r, tenant, "")
	})
	loading.Go(func() {
		res, err := call(&lists, r.api.Activity.ListFailures, &v1.ListFailuresRequest{Tenant: r.tenant, PageSize: overviewRows, WithSummary: true})
		o.Failures, o.FailuresProblem = res, problemOf(err)
	})
	loading.Go(func() {
		res, err := call(&lists, r.api.Activity.ListUpcomingRuns, &v1.ListUpcomingRunsRequest{Tenant: r.tenant, PageSize: overviewRows, WithSummary: true})
		o.Upcoming, o.UpcomingProblem = res, problemOf(err)
	})
	loading.Go(func() { o.Attention = runChecks(&lists) })
	if r.can(access.Read, access.All, access.All) {
		res, err := call(r, r.api.Cluster.GetCluster, &v1.GetClusterRequest{})
		o.Cluster, o.ClusterProblem = res, problemOf(err)
	}
	loading.Wait()

	o.Attention.Alarms = groupAlarms(o.Cluster)
	if o.ClusterProblem != nil {
		o.Attention.Results = append(o.Attention.Results, checkResult{Gap: "The cluster's alarms could not be read."})
	}
	for _, node := range o.Cluster.GetNodes() {
		if node.Ready {
			o.ReadyNodes++
		}
	}
	return r.render("overview", "Overview", o)
}
