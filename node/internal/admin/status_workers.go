package admin

import (
	"context"

	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// ClusterWorkers returns one report of workers for each node. It waits for peers no longer than Cluster does. The report of a
// node that is unreachable or still starting is marked as missing.
func (st *Status) ClusterWorkers(ctx context.Context) []backend.RosterReport {
	peers := st.gatherStatus(ctx, &clusterv1.NodeStatusRequest{ListWorkers: true}, silentStores(st.Peers.Status()))
	own := st.Workers.Report(st.Local.Clock.Now())
	own.Node = st.Self().GetName()
	reports := []backend.RosterReport{own}
	for _, res := range peers {
		reports = append(reports, workerReport(res))
	}
	return reports
}

// workersMessage encodes a node's report for a peer.
func workersMessage(report backend.RosterReport) *clusterv1.Workers {
	workers := &clusterv1.Workers{Incomplete: report.Incomplete}
	for _, c := range report.Contacts {
		workers.Contacts = append(workers.Contacts, &clusterv1.WorkerContact{
			Name: c.Name, Queues: c.Queues, LastContactMs: c.LastMS, WaitingClaims: uint32(c.WaitingClaims),
		})
	}
	return workers
}

// workerReport decodes the report in a peer's response.
func workerReport(res *clusterv1.NodeStatusResponse) backend.RosterReport {
	workers := res.GetWorkers()
	report := backend.RosterReport{Node: res.GetNode().GetName(), Missing: workers == nil, Incomplete: workers.GetIncomplete()}
	for _, c := range workers.GetContacts() {
		report.Contacts = append(report.Contacts, backend.WorkerContact{
			Name: c.GetName(), Queues: c.GetQueues(), LastMS: c.GetLastContactMs(), WaitingClaims: int(c.GetWaitingClaims()),
		})
	}
	return report
}
