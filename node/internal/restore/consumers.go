package restore

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/backup"
	"github.com/carillon-scheduler/carillon/internal/eventlog"
	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/node/internal/consumers"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// metaRecorder is a backup that remembers the meta row of each shard that is read. A backup has no events, but those rows say where
// the event logs ended.
type metaRecorder struct {
	backup.Source
	metas map[uint32]*storagev1.Meta
}

func recordMetas(source backup.Source) metaRecorder {
	return metaRecorder{source, map[uint32]*storagev1.Meta{}}
}

func (m metaRecorder) ReadShard(ctx context.Context, shard uint32, fn func(key, value []byte) error) error {
	m.metas[shard] = &storagev1.Meta{}
	return m.Source.ReadShard(ctx, shard, func(key, value []byte) error {
		if bytes.Equal(key, fsm.MetaKey()) {
			_ = m.metas[shard].UnmarshalVT(value) // the caller reports a damaged row
		}
		return fn(key, value)
	})
}

// restoreConsumers stores the backup's consumers, after the shards have been restored. Those that had unread events have expired.
func (r *restorer) restoreConsumers(ctx context.Context, values map[string][]byte) error {
	var oldMetas, newMetas []*storagev1.Meta
	byLog := map[uint32]*storagev1.Meta{}
	for shard, meta := range r.source.metas {
		byLog[cmp.Or(meta.EventLog, shard)] = meta
	}
	for _, log := range slices.Sorted(maps.Keys(byLog)) {
		oldMetas = append(oldMetas, byLog[log])
	}
	rows := newRowWriter(ctx, r.engine)
	for _, shard := range r.slots.Shards() {
		newMetas = append(newMetas, fsm.ReadMeta(rows.shard(shard)))
	}
	if rows.err != nil {
		return rows.err
	}
	oldEnd, newStart := eventlog.End(r.backup.ClusterID, oldMetas), eventlog.End(r.result.ClusterID, newMetas)
	var expired []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		value, hasGap, err := consumers.Restore(values[name], oldEnd, newStart)
		if err == nil {
			_, err = r.plane.PutRecord(ctx, control.Record{Key: control.ConsumerRecords + name, Value: value})
		}
		if err != nil {
			return fmt.Errorf("event consumer %q: %w", name, err)
		}
		if hasGap {
			expired = append(expired, name)
		}
	}
	if r.result.ExpiredConsumers = len(expired); len(expired) > 0 {
		r.Logger.Warn("event consumers had unread events, which a backup does not contain; "+
			"each stops until you run 'carillon events consumers reset NAME --oldest'", "consumers", expired)
	}
	return nil
}
