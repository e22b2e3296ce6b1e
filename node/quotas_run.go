package node

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/carillon-scheduler/carillon/fsm"

	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// quotasEvery is how often a node tells the others what its shards have of metered tenants.
	quotasEvery = 500 * time.Millisecond
	// countRetry is the time between two attempts to count usages from before metering.
	countRetry = 100 * time.Millisecond
	// maxMeteredTold bounds the tenants of one message; there may be several.
	maxMeteredTold = 2000
	// maxQuotaMetrics bounds the tenants that have figures of their own, the first by name: what collects the figures keeps each for
	// good.
	maxQuotaMetrics = 500
)

// TakeQuota takes room for new work in its tenant's quota; see rpc.Backend.
func (n *Node) TakeQuota(
	ctx context.Context, patience time.Duration, shard uint32, tenant string, work fsm.Usage,
) (full string, done func(made bool)) {
	if !n.quotas.busy.Load() {
		return "", nothingTaken
	}
	n.readUsages()
	return n.quotas.await(ctx, patience, n.leaderOf(shard), tenant, work)
}

// readUsages reads the usages that a call needs. What cannot be read is read again by tellQuotas, which ends the node if the store
// has failed.
func (n *Node) readUsages() {
	if err := n.quotas.readNew(); err != nil {
		n.logger.Debug("usages of tenants not read", "error", err)
	}
}

// TenantUsage is what a tenant has in the whole cluster; see rpc.Backend.
func (n *Node) TenantUsage(tenant string) (usage fsm.Usage, isCounting bool) {
	n.readUsages()
	n.quotas.mu.Lock()
	defer n.quotas.mu.Unlock()
	s := n.quotas.of(tenant, time.Now())
	return s.usage, s.counting || s.quota == nil
}

// hearQuotas keeps new work from a node that starts until it knows what the others have of metered tenants. The control plane is asked
// whether there are any: the replicas here lack what was set while the node was away.
func (n *Node) hearQuotas(ctx context.Context) error {
	n.quotas.hear(ctx, n.Tenants, func() (stores []string) {
		for _, shard := range n.slots.shards {
			if n.led(shard) {
				stores = append(stores, n.leaderOf(shard))
			}
		}
		return stores
	})
	return nil
}

// tellQuotas tells the other nodes again and again what the shards led here have of metered tenants.
func (n *Node) tellQuotas(ctx context.Context) error {
	var last []*clusterv1.MeteredTenant
	for awaitNext(ctx, quotasEvery) {
		if !n.quotas.busy.Load() && len(last) == 0 {
			continue
		}
		if err := n.quotas.readNew(); err != nil {
			return err
		}
		list := n.quotas.metered(time.Now())
		if n.inner == nil {
			continue
		}
		gone := goneSince(last, list.Tenants)
		last = list.Tenants
		for part := range slices.Chunk(append(gone, list.Tenants...), maxMeteredTold) {
			payload, err := (&clusterv1.MeteredTenants{Tenants: part}).MarshalVT()
			if err != nil {
				return fmt.Errorf("tell usages: %w", err)
			}
			for _, store := range n.inner.others() {
				n.inner.transport.SendMessage(store, messageQuotas, payload)
			}
		}
	}
	return nil
}

// goneSince says of tenants that are among the last ones and not among those now that there is nothing of them here any more: others would count
// what this node told beside what the new leaders of its shards tell.
func goneSince(last, now []*clusterv1.MeteredTenant) (gone []*clusterv1.MeteredTenant) {
	still := make(map[string]bool, len(now))
	for _, t := range now {
		still[t.Tenant] = true
	}
	for _, t := range last {
		if !still[t.Tenant] {
			gone = append(gone, &clusterv1.MeteredTenant{Tenant: t.Tenant, Usage: &storagev1.Usage{Counted: true}})
		}
	}
	return gone
}

// countUsage counts what tenants had in the shards led here before they were metered.
func (n *Node) countUsage(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-n.quotas.uncounted:
		}
		for shards := n.quotas.toCount(); len(shards) > 0; shards = n.quotas.toCount() {
			for _, shard := range shards {
				if err := n.countShardUsage(ctx, shard); err != nil {
					n.logger.Debug("usage not counted yet", "shard", shard, "error", err)
				}
			}
			if len(n.quotas.toCount()) > 0 && pause(ctx, countRetry) != nil {
				return nil
			}
		}
	}
}

func (n *Node) countShardUsage(ctx context.Context, shard uint32) error {
	var count *storagev1.CountUsage
	err := n.snapshot(shard, func(r fsm.Reader) error {
		count = fsm.UsageBefore(r, func() bool { return ctx.Err() == nil })
		return nil
	})
	if err != nil || count == nil {
		return err
	}
	_, err = n.Do(ctx, shard, &storagev1.Command{CountUsage: count})
	return err
}

var (
	descTenantUsage = prometheus.NewDesc("carillon_tenant_usage",
		"What tenants with a quota have in the shards led here; of the first 500 by name.", []string{"tenant", "of"}, nil)
	descTenantQuota = prometheus.NewDesc("carillon_tenant_quota",
		"What they may have in the whole cluster.", []string{"tenant", "of"}, nil)
)

func (q *quotas) collect(out chan<- prometheus.Metric) {
	counter(out, "carillon_quota_refused_total", "New work that came from tenants over their quota, retries included.", float64(q.refused.Load()))
	tenants := q.metered(time.Now()).GetTenants()
	for _, t := range tenants[:min(len(tenants), maxQuotaMetrics)] {
		for _, f := range [...]struct {
			of   string
			have int64
			most uint64
		}{
			{"pending_jobs", t.GetUsage().GetPendingJobs(), t.GetQuota().GetMaxPendingJobs()},
			{"ready_executions", t.GetUsage().GetReadyExecutions(), t.GetQuota().GetMaxReadyExecutions()},
			{"stored_bytes", t.GetUsage().GetStoredBytes(), t.GetQuota().GetMaxStoredBytes()},
		} {
			out <- prometheus.MustNewConstMetric(descTenantUsage, prometheus.GaugeValue, float64(f.have), t.GetTenant(), f.of)
			if f.most > 0 {
				out <- prometheus.MustNewConstMetric(descTenantQuota, prometheus.GaugeValue, float64(f.most), t.GetTenant(), f.of)
			}
		}
	}
}
