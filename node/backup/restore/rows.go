package restore

import (
	"cmp"
	"context"

	"github.com/carillon-scheduler/carillon/fsm/partition"
	"github.com/carillon-scheduler/carillon/store"
)

// batchBytes is the size at which a batch of rows is committed.
const batchBytes = 1 << 20

// rowWriter writes the rows of all shards in common batches, so that its memory does not depend on their number. It does not sync.
type rowWriter struct {
	ctx    context.Context
	engine store.Engine
	batch  store.Batch
	size   int
	key    []byte
	// err is the first error of a read or write. Everything that was computed after it must be discarded.
	err error
}

func newRowWriter(ctx context.Context, engine store.Engine) *rowWriter {
	return &rowWriter{ctx: ctx, engine: engine}
}

func (w *rowWriter) shard(id uint32) partition.Rows {
	return shardRows{w, id, store.NewReader(w.engine, id)}
}

func (w *rowWriter) flush() {
	if w.batch != nil && w.err == nil {
		_, w.err = w.engine.Commit(w.batch, false)
	}
	w.batch, w.size = nil, 0
}

// shardRows is one shard of a rowWriter. Its scans stop when the writer's context ends.
type shardRows struct {
	*rowWriter
	id     uint32
	reader *store.Reader
}

func (s shardRows) Set(key, value []byte) {
	if s.batch == nil {
		s.batch = s.engine.NewBatch()
	}
	s.key = store.AppendKey(s.key[:0], s.id, key)
	s.batch.Set(s.key, value)
	if s.size += len(s.key) + len(value); s.size >= batchBytes {
		s.flush()
	}
}

func (s shardRows) Get(key []byte) ([]byte, bool) {
	s.flush()
	value, ok := s.reader.Get(key)
	s.err = cmp.Or(s.err, s.reader.Err())
	return value, ok
}

func (s shardRows) Scan(start, end []byte, fn func(key, value []byte) bool) {
	s.flush()
	s.reader.Scan(start, end, func(key, value []byte) bool { return s.ctx.Err() == nil && fn(key, value) })
	s.err = cmp.Or(s.err, s.reader.Err(), s.ctx.Err())
}
