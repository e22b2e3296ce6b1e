package restore

import (
	"context"
	"log/slog"

	"github.com/carillon-scheduler/carillon/internal/shard"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/maintenance"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// CheckControl returns an error if a restore would refuse the control records.
func CheckControl(records []*carillonv1.ControlRecord) error {
	_, err := recovery.DecodeRecords(records)
	return err
}

func readControlRecords(ctx context.Context, source Source) (*recovery.Records, error) {
	var records []*carillonv1.ControlRecord
	if err := source.ReadControl(ctx, func(r *carillonv1.ControlRecord) error { records = append(records, r); return nil }); err != nil {
		return nil, err
	}
	return recovery.DecodeRecords(records)
}

// writeControlPlane creates the control plane of a cluster whose shards are all on this store.
func (r *restorer) writeControlPlane(ctx context.Context) error {
	if err := r.startControlPlane(ctx); err != nil {
		return err
	}
	ident := r.dir.Ident()
	local := &hosted.Shards{Store: ident.StoreUUID, Engine: r.engine, Map: shard.NewLiveMap(r.slots)}
	// This writes the map and the shards' settings. It would warn that the control plane has lost them.
	if err := maintenance.RestoreControlPlane(ctx, r.plane.Etcd, local, ident.ClusterID, slog.New(slog.DiscardHandler)); err != nil {
		return err
	}
	return r.restoreControlRecords(ctx)
}

func (r *restorer) startControlPlane(ctx context.Context) (err error) {
	r.plane, err = recovery.StartPlane(ctx, r.dir, "restored", r.fatal, r.Logger)
	return err
}

// restoreControlRecords stores the source's control records.
func (r *restorer) restoreControlRecords(ctx context.Context) (err error) {
	r.result.AutoSplit = r.records.AutoSplit.Enabled && r.Shards == 0
	r.records.AutoSplit.Enabled = r.result.AutoSplit
	r.result.ExpiredConsumers, err = r.plane.Restore(ctx, recovery.Remains{
		Records: r.records, Time: r.backup.Time, Carry: r.carry, Archive: r.source.archiveTarget(),
	})
	return err
}
