package replica

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/partition"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// kindCopy is the kind of a store-level row, under shard 0, that records a parent's localCopy.
const kindCopy = 'D'

// localCopy is this store's copy of a parent's rows in the key spans of its children. Its record is written in every batch that
// changes those rows, so after a crash the record, the rows and the parent's applied index agree.
type localCopy struct {
	rows  *partition.SplitCopy
	state CopyState
	// since is the parent's applied index when the copy began. It distinguishes the copy from any that it replaced.
	since uint64
	// unsaved is true if the stored record is out of date.
	unsaved bool
	// preVotes holds, for each child, the last request for a pre-vote that arrived before the child existed.
	preVotes [2]earlyMessage
}

func newLocalCopy(split *storagev1.Split, applied uint64) *localCopy {
	return &localCopy{rows: partition.NewSplitCopy(split), state: CopyRunning, since: applied, unsaved: true}
}

func childrenOf(split *storagev1.Split) []uint32 { return []uint32{split.Heir, split.Other} }

// isUsable reports whether the copy can still become the children of the parent that has the given meta row.
func (lc *localCopy) isUsable(meta *storagev1.Meta) bool {
	if meta.GetSplit().GetHeir() != lc.rows.Split().Heir {
		return false
	}
	return meta.Seal == nil || lc.state == CopyVerified || lc.since >= meta.Seal.Index
}

// step copies the next rows of the parent in a batch of its own. The parent must have no uncommitted writes. The batch is not
// synced, because a crash that loses it also loses its cursor.
func (lc *localCopy) step(engine store.Engine, parent *store.Shard, maxRows int) error {
	b := engine.NewBatch()
	if err := guard(parent, func() { lc.rows.Step(parent, lc.childrenIn(b), maxRows, copyPieceBytes) }); err != nil {
		return err
	}
	if lc.rows.Done() {
		lc.state = CopyComplete
	}
	lc.save(b)
	_, err := engine.Commit(b, false)
	return err
}

func (lc *localCopy) save(b store.Batch) {
	row := binary.AppendUvarint([]byte{codecVersion, byte(lc.state)}, lc.since)
	b.Set(copyKey(lc.rows.Split().Parent), appendBytes(row, lc.rows.Encode()))
	lc.unsaved = false
}

// discard deletes the copied rows and the record.
func (lc *localCopy) discard(b store.Batch) {
	for _, child := range childrenOf(lc.rows.Split()) {
		b.DeleteRange(store.Span(child))
	}
	b.Delete(copyKey(lc.rows.Split().Parent))
}

func copyKey(parent uint32) []byte { return binary.BigEndian.AppendUint32(rowKey(0, kindCopy), parent) }

func decodeCopy(row []byte) (*localCopy, error) {
	r := openRow(row)
	lc := &localCopy{state: CopyState(r.byte()), since: r.uvarint()}
	progress := r.bytes()
	if lc.state < CopyRunning || lc.state > CopyMismatch {
		r.fail(fmt.Errorf("state %d is unknown", lc.state))
	}
	err := r.finish()
	if err == nil {
		lc.rows, err = partition.DecodeSplitCopy(progress)
	}
	if err != nil {
		return nil, fmt.Errorf("record of a split: %w", err)
	}
	return lc, nil
}

// loadCopy returns the stored copy of a parent, or nil.
func loadCopy(source store.Source, parent uint32) (*localCopy, error) {
	row, ok, err := source.Get(copyKey(parent))
	if err != nil || !ok {
		return nil, err
	}
	return decodeCopy(row)
}

// findCopy returns the stored copy of which shard is the parent or a child, or nil.
func findCopy(source store.Source, shard uint32) (*localCopy, error) {
	iter, err := source.NewIter(rowKey(0, kindCopy), rowKey(0, kindCopy+1))
	if err != nil {
		return nil, err
	}
	for ok := iter.First(); ok; ok = iter.Next() {
		lc, err := decodeCopy(slices.Clone(iter.Value()))
		if err != nil || lc.rows.Split().Parent == shard || slices.Contains(childrenOf(lc.rows.Split()), shard) {
			return lc, closeAfter(iter, err)
		}
	}
	return nil, closeAfter(iter, iter.Error())
}

// discardStoredCopy deletes the copy that findCopy returns. No running replica may own it.
func discardStoredCopy(source store.Source, b store.Batch, shard uint32) error {
	lc, err := findCopy(source, shard)
	if err == nil && lc != nil {
		lc.discard(b)
	}
	return err
}

func (lc *localCopy) childrenIn(b store.Batch) partition.SplitChildren {
	split := lc.rows.Split()
	return partition.SplitChildren{Heir: &childWriter{batch: b, shard: split.Heir}, Other: &childWriter{batch: b, shard: split.Other}}
}

// childWriter writes a child's rows straight to a batch, so that they displace nothing from the row cache.
type childWriter struct {
	batch store.Batch
	shard uint32
	buf   []byte
}

// fullKey returns the engine's key of a row, valid until the next call.
func (w *childWriter) fullKey(key []byte) []byte {
	w.buf = store.AppendKey(w.buf[:0], w.shard, key)
	return w.buf
}

func (w *childWriter) Set(key, value []byte) { w.batch.Set(w.fullKey(key), value) }

func (w *childWriter) Delete(key []byte) { w.batch.Delete(w.fullKey(key)) }

func (w *childWriter) DeleteRange(start, end []byte) {
	_, limit := store.Span(w.shard)
	if end != nil {
		limit = store.AppendKey(nil, w.shard, end)
	}
	w.batch.DeleteRange(w.fullKey(start), limit)
}
