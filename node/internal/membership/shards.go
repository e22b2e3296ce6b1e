package membership

import (
	"context"
	"fmt"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/consumers"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/maintenance"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
	"github.com/carillon-scheduler/carillon/node/replica"
)

// After a restore from a plan or a failover, a store brings shards into its cluster; see control.Registry and ADR 0048. It is checked
// before it is admitted and again before it registers, because either step displaces an earlier store of the same name, which may hold
// the only replicas of the shards. The replicas start only after registerShards, so a crash at any point just repeats these steps.

func (m *Member) holding() control.Holding {
	return control.Holding{Origin: m.cfg.Unregistered.Origin, Node: m.cfg.Name, Store: m.dir.Ident().StoreUUID}
}

// checkHolding returns an error that matches control.ErrNotAwaited if a store brings shards that it may not register, or lacks those
// of which its node has the only replicas.
func (m *Member) checkHolding(ctx context.Context, h control.Holding) error {
	if h.Origin == "" && !m.cfg.Clustered() {
		return nil
	}
	registry, err := control.ReadRegistry(ctx, m.plane)
	if err != nil {
		return err
	}
	if h.Origin != "" {
		return registry.Check(h)
	}
	return registry.CheckReplacement(ctx, m.plane, h)
}

// registerShards registers the shards that this store brings, if any, and makes them part of the cluster's history.
func (m *Member) registerShards(ctx context.Context) error {
	if !m.cfg.Unregistered.Exists() {
		return nil
	}
	registry, err := control.RegisterShards(ctx, m.plane, m.holding())
	if err != nil {
		return fmt.Errorf("register the shards in %s: %w", m.dir, err)
	}
	if err := m.dir.MarkFormed(); err != nil {
		return err
	}
	local := m.deps.Local
	replicas, err := replica.LoadAll(local.Engine)
	if err != nil {
		return err
	}
	ends := map[uint32]uint64{}
	for _, r := range replicas {
		meta, err := recovery.AdoptHistory(local.Engine, r.Shard, registry.History)
		if err != nil {
			return err
		}
		ends[r.Shard] = meta.EventOffset
	}
	if err := consumers.Cap(ctx, m.plane, local.Map.Current(), ends); err != nil {
		return err
	}
	if err := maintenance.MergeSettings(ctx, m.plane, local); err != nil {
		return err
	}
	m.logger.Info("registered the restored shards", "shards", len(replicas), "awaited_nodes", registry.Awaited())
	return hosted.SaveUnregistered(local.Engine, hosted.Unregistered{})
}
