package restore

import (
	"cmp"
	"context"
	"errors"
	"log/slog"

	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/maintenance"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// CheckControl returns an error if a restore would refuse the control records.
func CheckControl(records []*carillonv1.ControlRecord) error {
	_, err := recovery.DecodeRecords(records)
	return err
}

// readRecords sets r.records to those of the old cluster.
func (r *restorer) readRecords(ctx context.Context) (err error) {
	var records []*carillonv1.ControlRecord
	if err := r.source.ReadControl(ctx, func(c *carillonv1.ControlRecord) error { records = append(records, c); return nil }); err != nil {
		return err
	}
	r.records, err = recovery.DecodeRecords(records)
	return err
}

// keepProtections sets the protections in r.records to those of the new cluster. It refuses to drop the encryption at rest, unless
// that is allowed.
func (r *restorer) keepProtections() error {
	const remedy = "pass --data-encryption-key-file, or --allow-unencrypted if you want plaintext"
	settings, encrypts := &r.records.Cluster, r.EncryptionKeyFile != ""
	switch {
	case encrypts || r.AllowUnencrypted:
	case settings.Encrypted:
		return errors.New("the old cluster was encrypted at rest, but this restore would write plaintext; " + remedy)
	case !settings.AreKnown && r.backup.Encrypted:
		return errors.New("this backup is encrypted, and too old to record whether its cluster was encrypted at rest; " + remedy)
	}
	if !settings.AreKnown {
		r.Logger.Warn("this backup is too old to record the cluster's protections; if it had regions, run 'carillon region set' before you " +
			"start the standby nodes; encryption at rest needs --data-encryption-key-file, and a continuous backup needs 'serve --archive-to'")
	}
	settings.AreKnown, settings.Encrypted = true, encrypts
	settings.ArchiveTo = cmp.Or(settings.ArchiveTo, r.source.archiveTarget().Location)
	return nil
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
