package recovery

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/etcdplane"
	"github.com/carillon-scheduler/carillon/node/internal/consumers"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/identity"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// Plane is a new control plane in a data directory. It has one member, which no other node can reach until the node starts on it.
type Plane struct {
	*etcdplane.Etcd
	server *etcdplane.Server
	dir    *datadir.Dir
	logger *slog.Logger
}

// StartPlane starts an empty control plane in a directory that has none. fatal reports a failure of the disk and does not return.
func StartPlane(ctx context.Context, dir *datadir.Dir, node string, fatal func(error), logger *slog.Logger) (*Plane, error) {
	ident := dir.Ident()
	server, err := etcdplane.StartServer(ctx, etcdplane.ServerConfig{
		Dir: dir.EtcdDir(), Name: control.MemberName(node, ident.StoreUUID), Token: ident.ClusterID, OnFatal: fatal, Logger: logger,
	})
	if err != nil {
		return nil, err
	}
	plane, err := etcdplane.NewEtcd(etcdplane.EtcdConfig{Server: server, Logger: logger})
	if err != nil {
		server.Close()
		return nil, err
	}
	return &Plane{plane, server, dir, logger}, nil
}

// Close stops the member. Its writes are durable.
func (p *Plane) Close() { p.server.Close() }

// AwaitShards stores the map, and the registry of the nodes that bring its shards.
func (p *Plane) AwaitShards(ctx context.Context, slots *shard.Map, registry control.Registry) error {
	ident := p.dir.Ident()
	m := &control.Map{ClusterID: ident.ClusterID, Version: slots.Version(), Slots: slots.Slots(), Splits: slots.Splits()}
	for _, id := range slots.Shards() {
		m.Shards = append(m.Shards, control.Shard{ID: id})
	}
	if _, err := p.RestoreMap(ctx, m, ident.StoreUUID); err != nil {
		return err
	}
	return control.AwaitShards(ctx, p, registry)
}

// Remains is what survives of an earlier control plane.
type Remains struct {
	Records *Records
	// Time is when the records were read.
	Time time.Time
	// Carry moves the consumers' checkpoints to the recovered event logs.
	Carry Carry
	// Archive, unless it is zero, is the archive in which the cluster begins a new history.
	Archive control.ArchiveTarget
	// Regions, if set, replace those of the records and are in force at once.
	Regions control.Regions
}

// restoration is one call of Restore.
type restoration struct {
	Remains
	plane *Plane
	// expired names the consumers whose unread events are lost.
	expired []string
}

// Restore completes a control plane that has its map, and returns how many consumers have expired because their unread events are
// lost. Of a setting that the control plane already has, the newer version wins. The first start creates a new signing key.
func (p *Plane) Restore(ctx context.Context, remains Remains) (expired int, err error) {
	r := &restoration{Remains: remains, plane: p}
	for _, k := range kinds {
		if k.write == nil {
			continue
		}
		if err := k.write(r, ctx); err != nil {
			return 0, err
		}
	}
	return len(r.expired), nil
}

func (r *restoration) writeAutoSplit(ctx context.Context) error {
	if r.Records.AutoSplit == (control.AutoSplitRecord{}) {
		return nil
	}
	return r.plane.PutAutoSplit(ctx, r.Records.AutoSplit)
}

func (r *restoration) writeArchiveTarget(ctx context.Context) error {
	if r.Archive.Archive == "" {
		return nil
	}
	return control.PutArchiveTarget(ctx, r.plane, control.ArchiveTarget{Archive: r.Archive.Archive, Location: r.Archive.Location})
}

func (r *restoration) writeAccess(ctx context.Context) error {
	return identity.Restore(ctx, r.plane, r.plane.dir, r.Records.Access)
}

// finishLastSplit records that the map's last split has no parent left to retire.
func (r *restoration) finishLastSplit(ctx context.Context) error {
	last, _, err := r.plane.GetSplit(ctx)
	if err != nil || !last.IsRunning() {
		return err
	}
	last.Phase, last.CopiedPercent = backend.SplitDone, 100
	last.StartedMS, last.EndedMS = r.Time.UnixMilli(), r.Time.UnixMilli()
	return r.plane.PutSplit(ctx, last)
}

func (r *restoration) writeConsumers(ctx context.Context) error {
	for _, name := range slices.Sorted(maps.Keys(r.Records.Consumers)) {
		value, hasGap, err := consumers.Restore(r.Records.Consumers[name], r.Carry)
		if err == nil {
			_, err = r.plane.PutRecord(ctx, control.Record{Key: control.ConsumerRecords + name, Value: value})
		}
		if err != nil {
			return fmt.Errorf("event consumer %q: %w", name, err)
		}
		if hasGap {
			r.expired = append(r.expired, name)
		}
	}
	if len(r.expired) > 0 {
		r.plane.logger.Warn("event consumers had unread events, which the new cluster does not have; "+
			"each stops until you run 'carillon events consumers reset NAME --oldest'", "consumers", r.expired)
	}
	return nil
}
