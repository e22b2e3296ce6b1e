package restore

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/eventlog"
	"github.com/carillon-scheduler/carillon/node/control"
	"github.com/carillon-scheduler/carillon/node/internal/consumers"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// metaRecorder is a source of rows that remembers the meta row of each shard that is read. A backup has no events, but those rows say where
// the event logs ended.
type metaRecorder struct {
	rowSource
	metas map[uint32]*storagev1.Meta
}

func recordMetas(source rowSource) metaRecorder {
	return metaRecorder{source, map[uint32]*storagev1.Meta{}}
}

func (m metaRecorder) ReadShard(ctx context.Context, shard uint32, fn func(key, value []byte) error) error {
	m.metas[shard] = &storagev1.Meta{}
	return m.rowSource.ReadShard(ctx, shard, func(key, value []byte) error {
		if bytes.Equal(key, fsm.MetaKey()) {
			_ = m.metas[shard].UnmarshalVT(value) // the caller reports a damaged row
		}
		return fn(key, value)
	})
}

// endOfLogs returns the cursor after the last event of a cluster whose shards have these meta rows.
func endOfLogs(clusterID string, metas map[uint32]*storagev1.Meta) eventlog.Cursor {
	byLog := map[uint32]*storagev1.Meta{}
	for shard, meta := range metas {
		byLog[cmp.Or(meta.EventLog, shard)] = meta
	}
	var ordered []*storagev1.Meta
	for _, log := range slices.Sorted(maps.Keys(byLog)) {
		ordered = append(ordered, byLog[log])
	}
	return eventlog.End(clusterID, ordered)
}

// restoreConsumers stores the source's consumers. Those whose unread events were not restored have expired.
func (r *restorer) restoreConsumers(ctx context.Context) error {
	values := r.records.consumers
	var expired []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		value, hasGap, err := consumers.Restore(values[name], r.carry)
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
		r.Logger.Warn("event consumers had unread events, which the new cluster does not have; "+
			"each stops until you run 'carillon events consumers reset NAME --oldest'", "consumers", expired)
	}
	return nil
}
