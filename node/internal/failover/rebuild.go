package failover

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/internal/audit"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

// rebuild turns a promoted node's directory into what the restore of a plan leaves, with the builder as the first node. An interrupted
// call starts again.
func rebuild(ctx context.Context, cfg Config, engine store.Engine, r *Record) error {
	m, err := shard.DecodeMap(r.Plan.Map)
	if err != nil {
		return err
	}
	saved, err := LoadCopy(engine)
	if err != nil {
		return err
	}
	if err := rewriteStore(engine, cfg.Self, r, m, saved); err != nil {
		return err
	}
	// The store is authoritative now, whatever its peers remember of it.
	if err := errors.Join(cfg.Dir.DiscardControlPlane(), datadir.RestartHistory(cfg.Dir, engine)); err != nil || r.Builder.Store != cfg.Self.Store {
		return err
	}
	if err := buildControlPlane(ctx, cfg, r, m, saved); err != nil {
		return fmt.Errorf("build the control plane: %w", err)
	}
	return audit.LeaveRecord(cfg.Dir.String(), access.Action{
		Caller: access.Caller{Identity: r.Actor}, Category: access.CategoryRecovery, Name: "FailOver", Target: "region/" + r.To,
		Detail: fmt.Sprintf("from %s at epoch %d; recovery point %s; abandoned nodes: %v; shards recreated empty: %v",
			r.From, r.Epoch, time.UnixMilli(r.Plan.pointMS()).UTC().Format(time.RFC3339), r.Abandoned, r.Plan.lost()),
	})
}

// rewriteStore discards the replicas that were not chosen, and replaces the store's copies of the control plane. saved may be nil.
func rewriteStore(engine store.Engine, self Node, r *Record, m *shard.Map, saved *ControlCopy) error {
	own := r.shardsOf(self.Store)
	err := replica.KeepOnly(engine, func(id uint32) bool { return slices.ContainsFunc(own, func(c Choice) bool { return c.Shard == id }) })
	if err != nil {
		return err
	}
	var participants []control.StoreRecord
	for _, n := range r.Nodes {
		participants = append(participants, control.StoreRecord{UUID: n.Store, Name: n.Name, Addr: n.Addr})
	}
	if err := errors.Join(hosted.SaveMap(engine, m), cluster.SaveStores(engine, participants)); err != nil {
		return err
	}
	if saved != nil {
		// The node must not start as a standby again. The records stay, in case the builder is lost and another attempt needs them.
		saved.Regions, saved.Revision, saved.CoveredMS = r.regions(), 0, nil
		saved.Map = &control.Map{ClusterID: r.ClusterID, Version: m.Version(), Slots: m.Slots(), Splits: m.Splits()}
		for _, id := range m.Shards() {
			saved.Map.Shards = append(saved.Map.Shards, control.Shard{ID: id})
		}
		for i, s := range saved.Stores {
			if !r.includes(s.UUID) {
				saved.Stores[i].State = control.StoreGone
			}
		}
		if err := saveCopy(engine, saved); err != nil {
			return err
		}
	}
	return hosted.SaveUnregistered(engine, hosted.Unregistered{Origin: control.FailoverOrigin + r.ID, Node: self.Name, FirstNode: r.Builder.Name})
}

func (a *Attempt) regions() control.Regions {
	return control.Regions{Home: a.To, Standby: a.From, Epoch: a.Epoch, Failover: a.Failover}
}

// buildControlPlane creates a control plane that awaits every participant. saved is the builder's copy, after rewriteStore.
func buildControlPlane(ctx context.Context, cfg Config, r *Record, m *shard.Map, saved *ControlCopy) error {
	if saved == nil {
		return errors.New("this node has lost its copy")
	}
	records, err := recovery.DecodeRecords(saved.Records)
	if err != nil {
		return err
	}
	plane, err := recovery.StartPlane(ctx, cfg.Dir, cfg.Self.Name, cfg.Fatal, cfg.Logger)
	if err != nil {
		return err
	}
	defer plane.Close()
	registry, histories := r.registry()
	if err := plane.AwaitShards(ctx, m, registry); err != nil {
		return err
	}
	if err := plane.RestoreGone(ctx, saved.Stores); err != nil {
		return err
	}
	_, err = plane.Restore(ctx, recovery.Remains{
		Records: records, Time: time.UnixMilli(saved.TimeMS), Archive: saved.Archive, Regions: r.regions(),
		Carry: recovery.CarryToRegistry(m, r.ClusterID, histories, r.ClusterID, registry.History),
	})
	return err
}

// registry returns the registry of the participants, and the history that each shard had before.
func (r *Record) registry() (registry control.Registry, histories map[uint32]uint64) {
	latest, histories := uint64(0), map[uint32]uint64{}
	for _, c := range r.Plan.Shards {
		histories[c.Shard], latest = c.History, max(latest, c.History)
	}
	for _, id := range r.Plan.lost() {
		histories[id] = latest // a recovery gives all shards the same one
	}
	registry = control.Registry{Origin: control.FailoverOrigin + r.ID, History: max(uint64(time.Now().UnixMicro()), latest+1)}
	for _, n := range r.Nodes {
		holder := control.Holder{Node: n.Name}
		for _, c := range r.shardsOf(n.Store) {
			holder.Shards = append(holder.Shards, c.Shard)
		}
		registry.Holders = append(registry.Holders, holder)
	}
	return registry, histories
}
