package replica

import (
	"encoding/binary"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/store"
)

// raftLog is one shard's log. Entries are stored as rows in the engine, and the most recent ones are also cached in
// memory. It implements raft.Storage and is used only by the goroutine that runs the turns.
//
// Entries appended in a turn are visible here immediately, before their batch is committed. Raft reads them from here
// only after it has been notified that they are durable.
type raftLog struct {
	source store.Source
	shard  uint32
	// start is handed to raft once, when its group is opened.
	start struct {
		hard hardState
		conf *raftpb.ConfState
	}

	// sending and state are used when raft requests a snapshot.
	sending *sendGate
	state   func() (position, *raftpb.ConfState)
	// yields is true while the snapshots of other groups go first; see prioritize.
	yields bool
	// keepsTail is Faults.TruncateByIndexAlone.
	keepsTail bool

	// truncated is the last entry whose row has been deleted. Rows exist from the next index through last.
	truncated position
	last      uint64
	// terms holds the start of each run of entries with equal terms, in ascending order. The first run starts at or
	// below truncated.
	terms []position
	// offsets holds, for each row from truncated+1 on, the total size of the rows before it, counted from an arbitrary
	// start. bytes is the size of all rows.
	offsets []uint64
	bytes   uint64

	// recent are the entries from last-len(recent)+1 to last.
	recent      []*raftpb.Entry
	recentBytes uint64
}

// storageError wraps a fatal error on its way through raft, which can only report it by panicking.
type storageError struct{ err error }

func (e *storageError) Error() string { return e.err.Error() }
func (e *storageError) Unwrap() error { return e.err }

func (l *raftLog) InitialState() (*raftpb.HardState, *raftpb.ConfState, error) {
	h := l.start.hard
	return &raftpb.HardState{Term: &h.term, Vote: &h.vote, Commit: &h.commit}, l.start.conf, nil
}

func (l *raftLog) FirstIndex() (uint64, error) { return l.truncated.index + 1, nil }
func (l *raftLog) LastIndex() (uint64, error)  { return l.last, nil }

// Term returns the term of the entry at index. It never reads the disk.
func (l *raftLog) Term(index uint64) (uint64, error) {
	switch {
	case index < l.truncated.index:
		return 0, raft.ErrCompacted
	case index > l.last:
		return 0, raft.ErrUnavailable
	}
	return l.termAt(index), nil
}

func (l *raftLog) termAt(index uint64) uint64 {
	at, found := slices.BinarySearchFunc(l.terms, index, func(run position, index uint64) int {
		switch {
		case run.index < index:
			return -1
		case run.index > index:
			return 1
		}
		return 0
	})
	if !found {
		at--
	}
	return l.terms[at].term
}

// Entries returns the entries [lo, hi), from memory if lo is there, else from their rows. It may return fewer than fit
// maxSize, but at least one.
func (l *raftLog) Entries(lo, hi, maxSize uint64) ([]*raftpb.Entry, error) {
	switch {
	case lo <= l.truncated.index:
		return nil, raft.ErrCompacted
	case hi > l.last+1:
		return nil, raft.ErrUnavailable
	}
	if first := l.firstRecent(); lo >= first {
		return limitSize(slices.Clone(l.recent[lo-first:hi-first]), maxSize), nil
	}
	return l.readRows(lo, hi, maxSize)
}

func (l *raftLog) firstRecent() uint64 { return l.last + 1 - uint64(len(l.recent)) }

func (l *raftLog) readRows(lo, hi, maxSize uint64) (entries []*raftpb.Entry, err error) {
	defer func() {
		if err != nil {
			entries, err = nil, &storageError{fmt.Errorf("read log of shard %d: %w", l.shard, err)}
		}
	}()
	iter, err := l.source.NewIter(logKey(l.shard, lo), logKey(l.shard, hi))
	if err != nil {
		return nil, err
	}
	size := uint64(0)
	for ok := iter.First(); ok && (size < maxSize || len(entries) == 0); ok = iter.Next() {
		e, err := decodeLogPair(iter.Key(), slices.Clone(iter.Value()))
		if err == nil && e.GetIndex() != lo+uint64(len(entries)) {
			err = fmt.Errorf("row %d is missing", lo+uint64(len(entries)))
		}
		if err != nil {
			return nil, closeAfter(iter, err)
		}
		size += entrySize(e)
		entries = append(entries, e)
	}
	if err := closeAfter(iter, iter.Error()); err != nil {
		return nil, err
	}
	if len(entries) == 0 {
		return nil, fmt.Errorf("row %d is missing", lo)
	}
	return limitSize(entries, maxSize), nil
}

// closeAfter closes iter. It returns err, or the error from Close if err is nil.
func closeAfter(iter store.Iterator, err error) error {
	if closeErr := iter.Close(); err == nil {
		return closeErr
	}
	return err
}

func decodeLogPair(key, value []byte) (*raftpb.Entry, error) {
	if len(key) != logKeyLen {
		return nil, fmt.Errorf("log key %x has %d bytes", key, len(key))
	}
	index := binary.BigEndian.Uint64(key[5:])
	e, err := decodeLogRow(index, value)
	if err != nil {
		return nil, fmt.Errorf("row %d: %w", index, err)
	}
	return e, nil
}

// append adds consecutive entries to the log, replacing all existing entries from the first one's index on.
func (l *raftLog) append(b store.Batch, entries []*raftpb.Entry) {
	first := entries[0].GetIndex()
	if first <= l.truncated.index || first > l.last+1 {
		panic(fmt.Sprintf("replica: shard %d: append at %d to a log of (%d, %d]", l.shard, first, l.truncated.index, l.last))
	}
	oldLast := l.last
	if l.keepsTail {
		entries = entries[min(uint64(len(entries)), oldLast+1-min(first, oldLast+1)):]
		if len(entries) == 0 {
			return
		}
		first = entries[0].GetIndex()
	}
	if first <= oldLast {
		l.cut(first - 1)
	}
	for _, e := range entries {
		l.push(b, e)
	}
	if l.last < oldLast {
		b.DeleteRange(logKey(l.shard, l.last+1), logKey(l.shard, oldLast+1))
	}
}

func (l *raftLog) push(b store.Batch, e *raftpb.Entry) {
	row := encodeLogRow(e)
	b.Set(logKey(l.shard, e.GetIndex()), row)
	l.note(e.GetIndex(), e.GetTerm(), len(row))
	l.recent = append(l.recent, e)
	l.recentBytes += entrySize(e)
}

// note records the term and size of the row at index, which must directly follow the last one.
func (l *raftLog) note(index, term uint64, size int) {
	l.last = index
	offset := l.bytes
	if len(l.offsets) > 0 {
		offset += l.offsets[0]
	}
	l.offsets = append(l.offsets, offset)
	l.bytes += uint64(size)
	if run := l.terms[len(l.terms)-1]; run.term != term {
		l.terms = append(l.terms, position{index: index, term: term})
	}
}

// cut forgets the entries above last; their rows are overwritten or deleted by the caller.
func (l *raftLog) cut(last uint64) {
	l.bytes = l.bytesTo(last)
	l.offsets = l.offsets[:last-l.truncated.index]
	for n := l.last - last; n > 0 && len(l.recent) > 0; n-- {
		gone := len(l.recent) - 1
		l.recentBytes -= entrySize(l.recent[gone])
		l.recent[gone] = nil
		l.recent = l.recent[:gone]
	}
	for l.terms[len(l.terms)-1].index > last {
		l.terms = l.terms[:len(l.terms)-1]
	}
	l.last = last
}

// truncate removes the rows up to index, which must be applied.
func (l *raftLog) truncate(b store.Batch, index uint64) {
	b.DeleteRange(logKey(l.shard, l.truncated.index+1), logKey(l.shard, index+1))
	l.bytes = l.bytesAfter(index)
	removed := index - l.truncated.index
	if l.offsets = l.offsets[removed:]; removed >= uint64(len(l.offsets)) { // a long held log shrinks in many small steps
		l.offsets = slices.Clone(l.offsets)
	}
	l.evict(index, 0)
	l.truncated = position{index: index, term: l.termAt(index)}
	for len(l.terms) > 1 && l.terms[1].index <= index {
		l.terms = l.terms[1:]
	}
	b.Set(rowKey(l.shard, keys.KindTruncated), encodePosition(l.truncated))
}

// evict drops cached entries up to index until the cache holds at most keepBytes.
func (l *raftLog) evict(index, keepBytes uint64) {
	drop := 0
	for drop < len(l.recent) && l.recentBytes > keepBytes && l.recent[drop].GetIndex() <= index {
		l.recentBytes -= entrySize(l.recent[drop])
		l.recent[drop] = nil
		drop++
	}
	l.recent = l.recent[drop:]
}

// entrySize estimates the size of an entry in a message.
func entrySize(e *raftpb.Entry) uint64 { return uint64(len(e.Data)) + 24 }

// limitSize returns the longest prefix of entries that fits in maxSize, but at least one entry.
func limitSize(entries []*raftpb.Entry, maxSize uint64) []*raftpb.Entry {
	size := uint64(0)
	for i, e := range entries {
		if size += entrySize(e); size > maxSize && i > 0 {
			return entries[:i:i]
		}
	}
	return entries
}
