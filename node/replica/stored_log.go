package replica

import (
	"bytes"
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/store"
)

// StoredLog is the applied part of a shard's log in a snapshot of the engine. Reading it does not involve the replica loop.
type StoredLog struct {
	// The entries after Truncated exist, through Applied. Term and Chain belong to Applied.
	Truncated, Applied, Term, Chain uint64

	source store.Source
	shard  uint32
}

// OpenStoredLog returns a shard's log in source. ok is false if source has no replica of the shard, or one without rows.
func OpenStoredLog(source store.Source, shard uint32) (l StoredLog, ok bool, err error) {
	if _, exists, err := source.Get(rowKey(shard, keys.KindApplied)); err != nil || !exists {
		return l, false, err
	}
	applied, err := loadRow(source, shard, keys.KindApplied, decodeApplied)
	if err != nil {
		return l, false, fmt.Errorf("read the applied index of shard %d: %w", shard, err)
	}
	truncated, err := loadRow(source, shard, keys.KindTruncated, decodePosition)
	if err != nil {
		return l, false, fmt.Errorf("read the truncated index of shard %d: %w", shard, err)
	}
	return StoredLog{truncated.index, applied.index, applied.term, applied.chain, source, shard}, applied.index > 0, nil
}

// Scan calls fn for the entries from after+1 through Applied, until it returns false. kind is the number of the entry's raft type,
// and fn may keep data.
func (l StoredLog) Scan(after uint64, fn func(index, term uint64, kind byte, data []byte) bool) error {
	if after >= l.Applied {
		return nil
	}
	iter, err := l.source.NewIter(logKey(l.shard, after+1), logKey(l.shard, l.Applied+1))
	if err == nil {
		err = closeAfter(iter, l.scan(iter, after+1, fn))
	}
	if err != nil {
		return fmt.Errorf("read log of shard %d: %w", l.shard, err)
	}
	return nil
}

func (l StoredLog) scan(iter store.Iterator, next uint64, fn func(index, term uint64, kind byte, data []byte) bool) error {
	for ok := iter.First(); ok; ok = iter.Next() {
		e, err := decodeLogPair(iter.Key(), iter.Value())
		if err != nil {
			return err
		}
		if e.GetIndex() != next {
			break
		}
		if !fn(next, e.GetTerm(), byte(e.GetType()), bytes.Clone(e.Data)) {
			return nil
		}
		next++
	}
	if err := iter.Error(); err != nil || next > l.Applied {
		return err
	}
	return fmt.Errorf("row %d is missing", next)
}
