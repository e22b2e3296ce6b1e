package admin

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/dispatch/fair"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const (
	// maxReportedHotSpots limits the tenants, and separately the fairness keys, that a node reports for each ranking.
	maxReportedHotSpots = 500
)

// ByStarts orders hot spots by the executions that they started in the last minute.
func ByStarts(h backend.HotSpot) int64 { return h.Started }

// ByReady orders hot spots by their ready executions.
func ByReady(h backend.HotSpot) int64 { return h.Ready }

// Top returns the n hot spots with the highest value of the measure of, in descending order. It omits those whose value is zero or
// below least, and does not modify list.
func Top(of func(backend.HotSpot) int64, list []backend.HotSpot, n int, least int64) []backend.HotSpot {
	list = slices.DeleteFunc(slices.Clone(list), func(h backend.HotSpot) bool { return of(h) < max(least, 1) })
	slices.SortFunc(list, func(a, b backend.HotSpot) int { return cmp.Or(cmp.Compare(of(b), of(a)), compareHot(a, b)) })
	return list[:min(n, len(list))]
}

// compareHot orders by starts and then by ready executions, both descending, and then by name.
func compareHot(a, b backend.HotSpot) int {
	return cmp.Or(cmp.Compare(b.Started, a.Started), cmp.Compare(b.Ready, a.Ready), cmp.Compare(a.Tenant, b.Tenant),
		cmp.Compare(a.Queue, b.Queue), cmp.Compare(a.FairnessKey, b.FairnessKey))
}

// hottest returns the union of the top n by starts and the top n by ready executions.
func hottest(list []backend.HotSpot, n int) []backend.HotSpot {
	top := append(Top(ByStarts, list, n, 1), Top(ByReady, list, n, 1)...)
	slices.SortFunc(top, compareHot)
	return slices.Compact(top)
}

// HotSpots returns the load of each tenant and fairness key in the shards that this node leads, and the total.
func (st *Status) HotSpots() (tenants, keys []backend.HotSpot, all dispatch.Load) {
	loads, all := st.Local.Dispatcher.Loads()
	for p, l := range loads {
		one := backend.HotSpot{Tenant: p.Tenant, Queue: p.Queue, FairnessKey: p.Key, Started: l.Started, Ready: l.Ready}
		if p.Key == "" {
			tenants = append(tenants, one)
		} else {
			keys = append(keys, one)
		}
	}
	return tenants, keys, all
}

// loads returns this node's hottest tenants and fairness keys for a status response.
func (st *Status) loads() *clusterv1.Loads {
	tenants, keys, all := st.HotSpots()
	reported := &clusterv1.Loads{Started: all.Started}
	for _, h := range append(hottest(tenants, maxReportedHotSpots), hottest(keys, maxReportedHotSpots)...) {
		reported.Parties = append(reported.Parties, &clusterv1.PartyLoad{
			Tenant: h.Tenant, Queue: h.Queue, FairnessKey: h.FairnessKey, Started: h.Started, Ready: h.Ready,
		})
	}
	return reported
}

// addLoads sums the loads that the nodes reported, and adds the hottest tenants and fairness keys to status.
func addLoads(status *backend.ClusterStatus, responses []*clusterv1.NodeStatusResponse, top int) {
	sums := map[fair.Party]backend.HotSpot{}
	for _, a := range responses {
		status.Started += a.GetLoads().GetStarted()
		for _, l := range a.GetLoads().GetParties() {
			p := fair.Party{Tenant: l.GetTenant(), Queue: l.GetQueue(), Key: l.GetFairnessKey()}
			sum := sums[p]
			sums[p] = backend.HotSpot{
				Tenant: p.Tenant, Queue: p.Queue, FairnessKey: p.Key, Started: sum.Started + l.GetStarted(), Ready: sum.Ready + l.GetReady(),
			}
		}
	}
	for p, sum := range sums {
		if p.Key == "" {
			status.HotTenants = append(status.HotTenants, sum)
		} else {
			status.HotKeys = append(status.HotKeys, sum)
		}
	}
	status.HotTenants, status.HotKeys = hottest(status.HotTenants, top), hottest(status.HotKeys, top)
}
