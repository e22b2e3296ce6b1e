package restore

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/backend"
	"github.com/carillon-scheduler/carillon/internal/shard"
	"github.com/carillon-scheduler/carillon/internal/split"
	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/node/internal/consumers"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/identity"
	"github.com/carillon-scheduler/carillon/node/internal/maintenance"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// controlRecords are the records of a backup's control plane.
type controlRecords struct {
	// settings are by the key of their row in a shard. The others are by name.
	settings, access, consumers map[string][]byte
	// decoded has the same settings.
	decoded []control.Setting
	mode    access.Mode
	// autoSplit is zero if the backup has no such record.
	autoSplit control.AutoSplitRecord
}

// CheckControl returns an error if a restore would refuse the control records.
func CheckControl(records []*carillonv1.ControlRecord) error {
	_, err := decodeControlRecords(records)
	return err
}

func readControlRecords(ctx context.Context, source Source) (*controlRecords, error) {
	var records []*carillonv1.ControlRecord
	if err := source.ReadControl(ctx, func(r *carillonv1.ControlRecord) error { records = append(records, r); return nil }); err != nil {
		return nil, err
	}
	return decodeControlRecords(records)
}

func decodeControlRecords(records []*carillonv1.ControlRecord) (_ *controlRecords, err error) {
	c := &controlRecords{settings: map[string][]byte{}, access: map[string][]byte{}, consumers: map[string][]byte{}}
	for _, r := range records {
		if err := c.add(r); err != nil {
			return nil, err
		}
	}
	c.mode, err = identity.CheckBackedUp(c.access)
	return c, err
}

func (c *controlRecords) add(r *carillonv1.ControlRecord) (err error) {
	switch r.Kind {
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_QUEUE:
		queue := &storagev1.QueueSettings{}
		err = queue.UnmarshalVT(r.Value)
		c.addSetting(fsm.QueueKey(r.Name), r.Value, control.Setting{Queue: queue})
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_TENANT:
		tenant := &storagev1.TenantSettings{}
		err = tenant.UnmarshalVT(r.Value)
		c.addSetting(fsm.TenantKey(r.Name), r.Value, control.Setting{Tenant: tenant})
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_PAUSE_RULE:
		rule := &storagev1.PauseRule{}
		err = rule.UnmarshalVT(r.Value)
		c.addSetting(fsm.PauseRuleKey(r.Name), r.Value, control.Setting{Rule: rule})
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_ACCESS:
		c.access[r.Name] = r.Value
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_EVENT_CONSUMER:
		c.consumers[r.Name], err = r.Value, consumers.Check(r.Value)
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_AUTO_SPLIT:
		c.autoSplit, err = split.DecodeSettings(r.Value)
	default:
		err = fmt.Errorf("its kind %d is unknown; use the release that made the backup, or a newer one", r.Kind)
	}
	if err != nil {
		return fmt.Errorf("control record %q: %w", r.Name, err)
	}
	return nil
}

func (c *controlRecords) addSetting(key, value []byte, decoded control.Setting) {
	c.settings[string(key)], c.decoded = value, append(c.decoded, decoded)
}

// writeControlPlane creates the control plane of a cluster whose shards are all on this store.
func (r *restorer) writeControlPlane(ctx context.Context) error {
	if err := r.startControlPlane(ctx); err != nil {
		return err
	}
	ident := r.dir.Ident()
	local := &hosted.Shards{Store: ident.StoreUUID, Engine: r.engine, Map: shard.NewLiveMap(r.slots)}
	// This writes the map and the shards' settings. It would warn that the control plane has lost them.
	if err := maintenance.RestoreControlPlane(ctx, r.plane, local, ident.ClusterID, slog.New(slog.DiscardHandler)); err != nil {
		return err
	}
	if err := r.finishLastSplit(ctx); err != nil {
		return err
	}
	return r.restoreControlRecords(ctx)
}

// startControlPlane starts the only member of an empty control plane, which no other node can reach.
func (r *restorer) startControlPlane(ctx context.Context) (err error) {
	ident := r.dir.Ident()
	r.etcd, err = control.StartServer(ctx, control.ServerConfig{
		Dir: r.dir.EtcdDir(), Name: control.MemberName("restored", ident.StoreUUID), Token: ident.ClusterID, OnFatal: r.fatal, Logger: r.Logger,
	})
	if err == nil {
		r.plane, err = control.NewEtcd(control.EtcdConfig{Server: r.etcd, Logger: r.Logger})
	}
	return err
}

// finishLastSplit records that the map's last split has no parent left to retire.
func (r *restorer) finishLastSplit(ctx context.Context) error {
	last, _, err := r.plane.GetSplit(ctx)
	if err != nil || !last.IsRunning() {
		return err
	}
	last.Phase, last.CopiedPercent = backend.SplitDone, 100
	last.StartedMS, last.EndedMS = r.backup.Time.UnixMilli(), r.backup.Time.UnixMilli()
	return r.plane.PutSplit(ctx, last)
}

// restoreControlRecords stores the source's control records. Of a setting that the control plane already has, the newer version wins.
func (r *restorer) restoreControlRecords(ctx context.Context) error {
	if _, err := r.plane.RestoreSettings(ctx, r.records.decoded); err != nil {
		return err
	}
	if err := r.restoreConsumers(ctx); err != nil {
		return err
	}
	if auto := r.records.autoSplit; auto != (control.AutoSplitRecord{}) {
		auto.Enabled = auto.Enabled && r.Shards == 0
		if err := r.plane.PutAutoSplit(ctx, auto); err != nil {
			return err
		}
		r.result.AutoSplit = auto.Enabled
	}
	if target := r.source.archiveTarget(); target.Archive != "" {
		if err := control.PutArchiveTarget(ctx, r.plane, target); err != nil {
			return err
		}
	}
	return identity.Restore(ctx, r.plane, r.dir, r.records.access)
}
