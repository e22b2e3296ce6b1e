package admin

import (
	"cmp"
	"context"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/shard/throughput"
	"github.com/carillon-scheduler/carillon/store"
)

// ClusterThroughput returns one report for each node. It waits for peers no longer than Cluster does. The report of a node that
// is unreachable or still starting is marked as missing.
func (st *Status) ClusterThroughput(ctx context.Context, query *throughput.Query) []throughput.Report {
	peers := st.gatherStatus(ctx, &clusterv1.NodeStatusRequest{Throughput: queryMessage(query)}, silentStores(st.Peers.Status()))
	reports := []throughput.Report{st.ownThroughput(query)}
	for _, res := range peers {
		reports = append(reports, throughputReport(res))
	}
	return reports
}

// ownThroughput samples the backlog first, so that the last point shows the present.
func (st *Status) ownThroughput(query *throughput.Query) throughput.Report {
	st.sampleBacklog()
	report := st.History.Report(query)
	report.Node = st.Self().GetName()
	return report
}

// SampleBacklogs records the backlog in each interval of the history, until ctx ends.
func (st *Status) SampleBacklogs(ctx context.Context) error {
	for loop.NextTick(ctx, throughput.FinestStep) {
		st.sampleBacklog()
		st.Due.Behind() // so that the first request finds a trend
	}
	return nil
}

// sampleBacklog records the ready executions of the shards led here. The dispatcher knows their tenants and queues, but may have
// counted too few after a takeover, so the total comes from the meta rows.
func (st *Status) sampleBacklog() {
	var backlogs []throughput.Backlog
	var unattributed int64
	ready, counted := st.Local.Dispatcher.Backlogs()
	for p, n := range ready {
		backlogs = append(backlogs, throughput.Backlog{Source: throughput.Source{Tenant: p.Tenant, Queue: p.Queue}, Ready: n})
	}
	due := st.Due.Timers()
	for shard, c := range counted {
		if !c.Exact {
			unattributed += max(0, int64(rows.ReadMeta(store.NewReader(st.Local.Engine, shard)).GetReady())+due[shard].Total()-c.Ready)
		}
	}
	slices.SortFunc(backlogs, func(a, b throughput.Backlog) int { return cmp.Compare(b.Ready, a.Ready) })
	st.History.SetBacklog(st.Local.Clock.Now(), backlogs, unattributed)
}

// queryMessage encodes a query for a peer, with those of the reader's grants that allow reading.
func queryMessage(q *throughput.Query) *clusterv1.ThroughputQuery {
	m := &clusterv1.ThroughputQuery{Tenant: q.Tenant, Queue: q.Queue, FromMs: q.FromMS, StepMs: q.StepMS, Points: uint32(q.Points)}
	for _, g := range q.Reader.Grants {
		if (&access.Principal{Grants: []access.Grant{g}}).Allows(access.Read, access.Any, access.Any) {
			m.Scopes = append(m.Scopes, &clusterv1.ThroughputScope{Tenants: g.Tenants, Queues: g.Queues})
		}
	}
	return m
}

// throughputQuery decodes a peer's query.
func throughputQuery(m *clusterv1.ThroughputQuery) *throughput.Query {
	reader := &access.Principal{}
	for _, s := range m.GetScopes() {
		reader.Grants = append(reader.Grants, access.Grant{Role: access.Viewer, Tenants: s.GetTenants(), Queues: s.GetQueues()})
	}
	return &throughput.Query{Tenant: m.Tenant, Queue: m.Queue, Reader: reader, FromMS: m.FromMs, StepMS: m.StepMs, Points: int(m.Points)}
}

// throughputMessage encodes a node's report for a peer.
func throughputMessage(report throughput.Report) *clusterv1.Throughput {
	if report.Missing {
		return nil
	}
	m := &clusterv1.Throughput{Incomplete: report.Incomplete, SinceMs: report.SinceMS}
	for i := range report.Points {
		p := &report.Points[i]
		m.Points = append(m.Points, &clusterv1.ThroughputPoint{
			Started: p.Started, Succeeded: p.Succeeded, Failed: p.Failed, Dead: p.Dead, Backlog: p.Backlog, Lateness: p.Lateness[:],
		})
	}
	return m
}

// throughputReport decodes the report in a peer's response.
func throughputReport(res *clusterv1.NodeStatusResponse) throughput.Report {
	m := res.GetThroughput()
	report := throughput.Report{Node: res.GetNode().GetName(), Missing: m == nil, Incomplete: m.GetIncomplete(), SinceMS: m.GetSinceMs()}
	for _, p := range m.GetPoints() {
		point := throughput.Point{Started: p.Started, Succeeded: p.Succeeded, Failed: p.Failed, Dead: p.Dead, Backlog: p.Backlog}
		copy(point.Lateness[:], p.Lateness)
		report.Points = append(report.Points, point)
	}
	return report
}
