package store

import (
	"bytes"
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/rows"
)

var _ rows.Reader = (*Reader)(nil)

// Reader implements rows.Reader for one shard's committed rows. Use it on a [Snapshot]
// when several reads must be consistent, since executions move between keys. The keys
// and values it returns are copies and stay valid. It is not safe for concurrent use.
// After an error, reads find nothing and Err returns the error.
type Reader struct {
	source     Source
	start, end []byte
	keyBuf     []byte
	endBuf     []byte
	copies     arena
	err        error
	// Within Together, finder is the iterator for single rows and spare the one for the next scan; nil: none is open.
	together      bool
	finder, spare Iterator
	// gets, scans and rows count what reached the source.
	gets, scans, rows uint64
}

// NewReader returns a reader of a shard's rows in source. The caller remains
// responsible for closing source.
func NewReader(source Source, shard uint32) *Reader {
	start, end := Span(shard)
	return &Reader{source: source, start: start, end: end}
}

// Together calls fn and makes its reads share iterators, because opening one costs
// several times as much as moving it. Each read sees the rows at some time since fn
// began, not necessarily later than the previous read. Iterators pin memtables and
// files, so fn must not block for long. Calls may be nested.
func (r *Reader) Together(fn func()) {
	if r.together {
		fn()
		return
	}
	r.together = true
	defer func() {
		for _, it := range [...]Iterator{r.finder, r.spare} {
			if it != nil {
				r.closeIterator(it)
			}
		}
		r.together, r.finder, r.spare = false, nil, nil
	}()
	fn()
}

// Get returns the value of a row.
func (r *Reader) Get(key []byte) (value []byte, ok bool) {
	if r.err != nil {
		return nil, false
	}
	r.gets++
	if r.together {
		return r.find(key)
	}
	value, ok, err := r.source.Get(r.fullKey(key))
	if err != nil {
		r.err = fmt.Errorf("read shard's row: %w", err)
		return nil, false
	}
	return value, ok
}

// Scan calls fn for the rows in [start, end) in key order until it returns false; a nil end is the end of the shard.
func (r *Reader) Scan(start, end []byte, fn func(key, value []byte) bool) {
	it := r.iterator(start, end)
	if it == nil {
		return
	}
	// Deferred so that the iterator does not block compaction if fn panics on a
	// corrupt row and the caller recovers.
	defer r.release(it)
	for ok := it.First(); ok; ok = it.Next() {
		key, value := r.row(it)
		if !fn(key, value) {
			return
		}
	}
}

// Err returns the first I/O error. It is never cleared.
func (r *Reader) Err() error { return r.err }

// find is Get within Together.
func (r *Reader) find(key []byte) (value []byte, ok bool) {
	if r.finder == nil {
		if r.finder = r.open(); r.finder == nil {
			return nil, false
		}
	}
	if ok = r.finder.Find(r.fullKey(key)); ok {
		value = append([]byte{}, r.finder.Value()...)
	}
	if r.finder.Error() != nil { // the next move would forget it
		r.closeIterator(r.finder)
		r.finder = nil
		return nil, false
	}
	return value, ok
}

// iterator returns one over a range of the shard's rows, to be released; nil after an error and for an empty range.
func (r *Reader) iterator(start, end []byte) (it Iterator) {
	if r.err != nil || (end != nil && bytes.Compare(start, end) >= 0) {
		return nil
	}
	r.scans++
	if it, r.spare = r.spare, nil; it == nil {
		it = r.open()
	}
	if it != nil {
		it.SetBounds(r.bounds(start, end))
	}
	return it
}

// open returns a new iterator over all of the shard's rows, nil after an error.
func (r *Reader) open() Iterator {
	it, err := r.source.NewIter(r.start, r.end)
	if err != nil {
		r.err = fmt.Errorf("read shard's rows: %w", err)
		return nil
	}
	return it
}

// release ends a scan.
func (r *Reader) release(it Iterator) {
	if r.together && r.spare == nil && it.Error() == nil {
		r.spare = it
		return
	}
	r.closeIterator(it)
}

// fullKey returns the engine's key of a row, valid until the next call.
func (r *Reader) fullKey(key []byte) []byte {
	r.keyBuf = append(append(r.keyBuf[:0], r.start...), key...)
	return r.keyBuf
}

// bounds returns the engine's bounds of a range of rows, valid until the next call.
func (r *Reader) bounds(start, end []byte) (from, to []byte) {
	r.endBuf = append(r.endBuf[:0], r.end...)
	if end != nil {
		r.endBuf = append(append(r.endBuf[:0], r.start...), end...)
	}
	return r.fullKey(start), r.endBuf
}

// row returns copies of the current row, its key relative to the shard.
func (r *Reader) row(it Iterator) (key, value []byte) {
	r.rows++
	return r.copies.pair(it.Key()[prefixLen:], it.Value())
}

func (r *Reader) closeIterator(it Iterator) {
	err := it.Error()
	if closeErr := it.Close(); err == nil {
		err = closeErr
	}
	if err != nil && r.err == nil {
		r.err = fmt.Errorf("read shard's rows: %w", err)
	}
}

// arena hands out copies that are never reused, many to an allocation.
type arena struct{ free []byte }

// arenaChunk is the bytes allocated at once; what is larger than an eighth of it is allocated alone, so that little is
// wasted and a row that somebody keeps holds on to little else.
const arenaChunk = 8 << 10

func (a *arena) pair(key, value []byte) (keyCopy, valueCopy []byte) {
	n := len(key) + len(value)
	var buf []byte
	switch {
	case n > arenaChunk/8:
		buf = make([]byte, n)
	case n > len(a.free):
		a.free = make([]byte, arenaChunk)
		fallthrough
	default:
		buf, a.free = a.free[:n:n], a.free[n:]
	}
	copy(buf, key)
	copy(buf[len(key):], value)
	return buf[:len(key):len(key)], buf[len(key):]
}
