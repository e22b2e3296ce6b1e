package admission

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/proto/codec"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const (
	// quotasEvery is how often a node broadcasts the usage of metered tenants, those with a quota, in the shards that it leads.
	quotasEvery = 500 * time.Millisecond
	// countRetry is the delay between attempts to count the usage that predates a quota.
	countRetry = 100 * time.Millisecond
	// maxTenantsPerMessage limits the size of one message. A longer list is split.
	maxTenantsPerMessage = 2000
)

// TakeQuota reserves part of a tenant's quota for new work, unless one of the shard's disks is below its reserve. See backend.Admitter.
func (c *Controller) TakeQuota(
	ctx context.Context, timeout time.Duration, shard uint32, tenant string, work rows.Usage,
) (full string, done func(made bool)) {
	if reason := c.disks.rejection(shard); reason != "" {
		return reason, nothingTaken
	}
	if !c.quotas.busy.Load() {
		return "", nothingTaken
	}
	c.readUsages()
	return c.quotas.await(ctx, timeout, c.Leaders.Of(shard), tenant, work)
}

// StorageFull returns why a tenant may not store more in a shard, or "". Unlike TakeQuota, it considers only disks and stored
// bytes, and reserves nothing.
func (c *Controller) StorageFull(shard uint32, tenant string) string {
	if node := c.disks.lowNode(shard); node != "" {
		return backend.DiskReserveReason(node)
	}
	if !c.quotas.busy.Load() {
		return ""
	}
	c.readUsages()
	c.quotas.mu.Lock()
	defer c.quotas.mu.Unlock()
	s := c.quotas.clusterBalance(tenant, time.Now())
	s.usage = rows.Usage{StoredBytes: s.usage.StoredBytes}
	return s.full(tenant, rows.Usage{})
}

// readUsages loads the usage of newly led shards before a request depends on it. An error is only logged: usageState repeats the
// read, and stops the node if the store has failed.
func (c *Controller) readUsages() {
	if err := c.quotas.readNew(); err != nil {
		c.Logger.Debug("could not read the usage of tenants", "error", err)
	}
}

// TenantUsage returns a tenant's usage in the whole cluster. isCounting is true while the figures are incomplete, or if no quota
// is known for the tenant.
func (c *Controller) TenantUsage(tenant string) (usage rows.Usage, isCounting bool) {
	c.readUsages()
	c.quotas.mu.Lock()
	defer c.quotas.mu.Unlock()
	s := c.quotas.clusterBalance(tenant, time.Now())
	return s.usage, s.counting || s.quota == nil
}

// AwaitPeerUsage waits until a starting node knows the usage of metered tenants on the other nodes. Admit rejects new work until
// it returns. It asks the control plane whether any tenant has a quota, because the local replicas lack the settings that
// changed while the node was down.
func (c *Controller) AwaitPeerUsage(ctx context.Context) error {
	c.quotas.awaitPeers(ctx, c.Tenants, func(shards []uint32) (stores []string) {
		for _, shard := range shards {
			if c.Leaders.Known(shard) {
				stores = append(stores, c.Leaders.Of(shard))
			}
		}
		return stores
	})
	return nil
}

// goneSince returns a zero usage for each tenant that is in last but not in now. Without it, other nodes would add this node's
// previous report to the reports of the shards' new leaders.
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

// CountUsage runs until ctx ends. When a tenant gets a quota, it counts what the tenant already has in the shards that this node
// leads, and proposes the result.
func (c *Controller) CountUsage(ctx context.Context) error {
	for c.quotas.uncounted.Wait(ctx) {
		for tenants := c.quotas.toCount(); len(tenants) > 0; tenants = c.quotas.toCount() {
			for _, shard := range slices.Sorted(maps.Keys(tenants)) {
				if err := c.countShardUsage(ctx, shard, tenants[shard]); err != nil {
					c.Logger.Debug("could not count the usage of tenants; will retry", "shard", shard, "error", err)
				}
			}
			if len(c.quotas.toCount()) > 0 && loop.Sleep(ctx, countRetry) != nil {
				return nil
			}
		}
	}
	return nil
}

func (c *Controller) countShardUsage(ctx context.Context, shard uint32, tenants []string) error {
	var count *storagev1.CountUsage
	err := c.Local.Snapshot(shard, func(r rows.Reader) error {
		count = permits.UsageBeforeOf(r, tenants, func() bool { return ctx.Err() == nil })
		return nil
	})
	if err != nil || count == nil {
		return err
	}
	_, err = c.Proposer.Do(ctx, shard, &storagev1.Command{CountUsage: count})
	return err
}

// usageState encodes the usage of metered tenants in the shards that this node leads. Only the gossip loop calls it.
func (c *Controller) usageState() (messages [][]byte, empty bool, err error) {
	if !c.quotas.busy.Load() && len(c.lastUsage) == 0 {
		return nil, false, nil
	}
	if err := c.quotas.readNew(); err != nil {
		return nil, false, err
	}
	tenants := c.Usage()
	gone := goneSince(c.lastUsage, tenants)
	c.lastUsage = tenants
	for part := range slices.Chunk(append(gone, tenants...), maxTenantsPerMessage) {
		payload, err := codec.Append(nil, &clusterv1.MeteredTenants{Tenants: part})
		if err != nil {
			return nil, false, fmt.Errorf("encode the usage of tenants: %w", err)
		}
		messages = append(messages, payload)
	}
	return messages, false, nil
}

// Usage returns the tenants with a quota and their usage in the shards that this node leads, ordered by name.
func (c *Controller) Usage() []*clusterv1.MeteredTenant {
	return c.quotas.metered(time.Now()).GetTenants()
}
