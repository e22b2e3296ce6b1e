package restore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
)

// part is the Source of one node of a plan. Every node registers its shards at its first start; see package membership. Only the
// first node's directory has a control plane, and the others join its cluster.
type part struct {
	*Point
	plan archive.RestorePlan
	node string
}

// Part returns the source of the shards that a plan assigns to a node. point must be the plan's.
func Part(point *Point, plan archive.RestorePlan, name string) (Source, error) {
	if point.ArchiveID != plan.Archive || point.Catalog.History.ID != plan.History || point.Plan.TimeMS != plan.Time.UnixMilli() {
		return nil, errors.New("the plan is for another archive, history or time")
	}
	node, err := plan.Node(name)
	if err != nil {
		return nil, err
	}
	if len(node.Shards) == 0 {
		return nil, fmt.Errorf("the plan assigns no shard to %s; start that node with an empty directory", name)
	}
	own := *point
	own.Shards, own.part = node.Shards, plan.ID()+" "+name
	return part{&own, plan, name}, plan.CheckMap(point.Plan.Map)
}

func (p part) writeShards(ctx context.Context, r *restorer) error {
	if r.Shards != 0 {
		return errors.New("a plan cannot change the number of shards")
	}
	return p.Point.writeShards(ctx, r)
}

func (p part) complete(ctx context.Context, r *restorer) error {
	first := p.plan.Nodes[0].Name
	if err := hosted.SaveUnregistered(r.engine, hosted.Unregistered{Origin: p.plan.ID(), Node: p.node, FirstNode: first}); err != nil {
		return err
	}
	r.result.Shards = len(p.Shards)
	outcome := fmt.Sprintf("%d of %d shards restored for node %s of plan %s", len(p.Shards), len(r.backup.Shards), p.node, p.plan.ID())
	if p.node != first {
		r.result.ClusterID = "" // the store is not formed, so it takes the id of the cluster that admits it
		return r.writeIdentity(outcome)
	}
	if err := p.writeControlPlane(ctx, r); err != nil {
		return err
	}
	if err := r.writeIdentity(outcome); err != nil {
		return err
	}
	return r.dir.MarkFormed()
}

// writeControlPlane creates a control plane that awaits every shard.
func (p part) writeControlPlane(ctx context.Context, r *restorer) error {
	registry := control.Registry{Origin: p.plan.ID(), History: uint64(time.Now().UnixMicro())}
	histories := map[uint32]uint64{}
	for _, step := range p.Plan.Steps {
		histories[step.Shard], registry.History = step.ShardHistory, max(registry.History, step.ShardHistory+1)
	}
	for _, n := range p.plan.Holders() {
		registry.Holders = append(registry.Holders, control.Holder{Node: n.Name, Shards: n.Shards})
	}
	r.carry = recovery.CarryToRegistry(p.Plan.Map, p.Catalog.History.ClusterID, histories, r.result.ClusterID, registry.History)
	if err := r.startControlPlane(ctx); err != nil {
		return err
	}
	if err := r.plane.AwaitShards(ctx, r.slots, registry); err != nil {
		return err
	}
	return r.restoreControlRecords(ctx)
}
