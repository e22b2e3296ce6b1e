package admission

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// quotasEvery is how often a node tells the others what its shards have of metered tenants.
	quotasEvery = 500 * time.Millisecond
	// countRetry is the time between two attempts to count usages from before metering.
	countRetry = 100 * time.Millisecond
	// maxTenantsPerMessage bounds the tenants of one message; there may be several.
	maxTenantsPerMessage = 2000
)

// TakeQuota takes room for new work in its tenant's quota; see rpc.Backend.
func (c *Controller) TakeQuota(
	ctx context.Context, timeout time.Duration, shard uint32, tenant string, work fsm.Usage,
) (full string, done func(made bool)) {
	if !c.quotas.busy.Load() {
		return "", nothingTaken
	}
	c.readUsages()
	return c.quotas.await(ctx, timeout, c.Leaders.Of(shard), tenant, work)
}

// readUsages reads the usages that a call needs. What cannot be read is read again by tellQuotas, which ends the node if the store
// has failed.
func (c *Controller) readUsages() {
	if err := c.quotas.readNew(); err != nil {
		c.Logger.Debug("usages of tenants not read", "error", err)
	}
}

// TenantUsage is what a tenant has in the whole cluster; see rpc.Backend.
func (c *Controller) TenantUsage(tenant string) (usage fsm.Usage, isCounting bool) {
	c.readUsages()
	c.quotas.mu.Lock()
	defer c.quotas.mu.Unlock()
	s := c.quotas.of(tenant, time.Now())
	return s.usage, s.counting || s.quota == nil
}

// AwaitPeerUsage keeps new work from a node that starts until it knows what the others have of metered tenants. The control plane is asked
// whether there are any: the replicas here lack what was set while the node was away.
func (c *Controller) AwaitPeerUsage(ctx context.Context) error {
	c.quotas.awaitPeers(ctx, c.Tenants, func() (stores []string) {
		for _, shard := range c.Local.Slots.IDs {
			if c.Leaders.Known(shard) {
				stores = append(stores, c.Leaders.Of(shard))
			}
		}
		return stores
	})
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

// CountUsage counts what tenants had in the shards led here before they were metered.
func (c *Controller) CountUsage(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-c.quotas.uncounted:
		}
		for shards := c.quotas.toCount(); len(shards) > 0; shards = c.quotas.toCount() {
			for _, shard := range shards {
				if err := c.countShardUsage(ctx, shard); err != nil {
					c.Logger.Debug("usage not counted yet", "shard", shard, "error", err)
				}
			}
			if len(c.quotas.toCount()) > 0 && loop.Sleep(ctx, countRetry) != nil {
				return nil
			}
		}
	}
}

func (c *Controller) countShardUsage(ctx context.Context, shard uint32) error {
	var count *storagev1.CountUsage
	err := c.Local.Snapshot(shard, func(r fsm.Reader) error {
		count = fsm.UsageBefore(r, func() bool { return ctx.Err() == nil })
		return nil
	})
	if err != nil || count == nil {
		return err
	}
	_, err = c.Proposer.Do(ctx, shard, &storagev1.Command{CountUsage: count})
	return err
}

// usageState describes what tenants with a quota use in the shards that this node leads. It belongs to the gossip loop.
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
		payload, err := (&clusterv1.MeteredTenants{Tenants: part}).MarshalVT()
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
