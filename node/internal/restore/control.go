package restore

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/access"
	"github.com/carillon-scheduler/carillon/internal/backup"
	"github.com/carillon-scheduler/carillon/internal/shard"
	"github.com/carillon-scheduler/carillon/internal/split"
	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/node/internal/consumers"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/identity"
	"github.com/carillon-scheduler/carillon/node/internal/maintenance"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// controlRecords are the records of a backup's control plane.
type controlRecords struct {
	// settings are by the key of their row in a shard. The others are by name.
	settings, access, consumers map[string][]byte
	mode                        access.Mode
	// autoSplit is zero if the backup has no such record.
	autoSplit control.AutoSplitRecord
}

func readControlRecords(ctx context.Context, source backup.Source) (_ *controlRecords, err error) {
	c := &controlRecords{settings: map[string][]byte{}, access: map[string][]byte{}, consumers: map[string][]byte{}}
	if err := source.ReadControl(ctx, c.add); err != nil {
		return nil, err
	}
	c.mode, err = identity.CheckBackedUp(c.access)
	return c, err
}

func (c *controlRecords) add(r *carillonv1.ControlRecord) (err error) {
	switch r.Kind {
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_QUEUE:
		c.settings[string(fsm.QueueKey(r.Name))] = r.Value
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_TENANT:
		c.settings[string(fsm.TenantKey(r.Name))] = r.Value
	case carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_PAUSE_RULE:
		c.settings[string(fsm.PauseRuleKey(r.Name))] = r.Value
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

// createControlPlane starts the only member of a new control plane, which no other node can reach, and places every shard on this store.
func (r *restorer) createControlPlane(ctx context.Context) (err error) {
	ident := r.dir.Ident()
	r.etcd, err = control.StartServer(ctx, control.ServerConfig{
		Dir: r.dir.EtcdDir(), Name: control.MemberName("restored", ident.StoreUUID), Token: ident.ClusterID, OnFatal: r.fatal, Logger: r.Logger,
	})
	if err != nil {
		return err
	}
	if r.plane, err = control.NewEtcd(control.EtcdConfig{Server: r.etcd, Logger: r.Logger}); err != nil {
		return err
	}
	if err := r.plane.Bootstrap(ctx, control.Seed{ClusterID: ident.ClusterID, Shards: r.Shards, Stores: []string{ident.StoreUUID}}); err != nil {
		return err
	}
	placed, err := r.plane.Map(ctx)
	if err != nil {
		return err
	}
	r.slots, err = placed.ShardMap()
	return err
}

// restoreControlRecords fills the control plane. It takes the settings from the restored shards, which have the newest version of each.
func (r *restorer) restoreControlRecords(ctx context.Context, records *controlRecords) error {
	ident := r.dir.Ident()
	local := &hosted.Shards{Store: ident.StoreUUID, Engine: r.engine, Map: shard.NewLiveMap(r.slots)}
	// It would warn that the control plane has lost its settings.
	if err := maintenance.RestoreControlPlane(ctx, r.plane, local, ident.ClusterID, slog.New(slog.DiscardHandler)); err != nil {
		return err
	}
	if err := r.restoreConsumers(ctx, records.consumers); err != nil {
		return err
	}
	if auto := records.autoSplit; auto != (control.AutoSplitRecord{}) {
		auto.Enabled = auto.Enabled && !r.hasFixedShards
		if err := r.plane.PutAutoSplit(ctx, auto); err != nil {
			return err
		}
		r.result.AutoSplit = auto.Enabled
	}
	return identity.Restore(ctx, r.plane, r.dir, records.access)
}
