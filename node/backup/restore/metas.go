package restore

import (
	"bytes"
	"context"

	"github.com/carillon-scheduler/carillon/fsm/keys"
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
		if bytes.Equal(key, keys.Meta()) {
			_ = m.metas[shard].UnmarshalVT(value) // the caller reports a damaged row
		}
		return fn(key, value)
	})
}
