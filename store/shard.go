package store

import (
	"bytes"
	"fmt"
	"iter"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/rows"
)

var _ rows.State = (*Shard)(nil)

// Shard implements rows.State for one shard. It layers the current loop iteration's
// writes (the overlay) over the cache and the engine. In each iteration, entries are
// applied, Flush copies the writes to the batch, the engine commits it, and Committed
// is called. Returned keys and values stay valid and must not be modified. One goroutine
// at a time may use it, except for Release.
type Shard struct {
	committed *Reader
	cache     *Cache
	cached    map[string]*cached
	timers    timerPages
	overlay   overlay
	// noted are the rows that NoteMissing has read, until the next write is committed. Those that do not exist are nil.
	noted    map[string][]byte
	flushed  bool
	scratch  []pending
	counters Counters
}

// Counters counts a shard's storage operations since it was opened.
type Counters struct {
	// Gets is reads of single rows that reached the engine; OverlayHits and CacheHits those that did not.
	Gets, OverlayHits, CacheHits uint64
	// Scans and ScannedRows are scans that reached the engine and the committed rows they handed out.
	Scans, ScannedRows uint64
	// KeyWrites is rows set and deleted in flushed batches, RangeDeletes their range deletes.
	KeyWrites, RangeDeletes uint64
}

// NewShard returns a shard's view. The cache is shared by the shards of one loop.
func NewShard(engine Engine, shard uint32, cache *Cache) *Shard {
	return &Shard{
		committed: NewReader(engine, shard), cache: cache, cached: make(map[string]*cached), timers: timerPages{cache: cache},
		noted: make(map[string][]byte),
	}
}

// Together runs fn, during which nothing of the shard is committed, with cheaper reads: see Reader.Together.
func (s *Shard) Together(fn func()) { s.committed.Together(fn) }

// Get returns the value of a row.
func (s *Shard) Get(key []byte) (value []byte, ok bool) {
	if !s.overlay.empty() {
		if value, state := s.overlay.get(key); state != absent {
			s.counters.OverlayHits++
			return value, state == present
		}
	}
	if value, ok := s.cache.get(s.cached, key); ok {
		s.counters.CacheHits++
		return value, true
	}
	p, i := s.timers.find(key)
	if p == nil && s.timers.read(s.committed, key) {
		p, i = s.timers.find(key)
	}
	if p != nil {
		s.counters.CacheHits++
		return bytes.Clone(p.value(i)), true // so that it does not retain the page
	}
	if value, ok := s.noted[string(key)]; ok {
		return value, value != nil
	}
	if value, ok = s.committed.Get(key); ok {
		s.readAhead(key)
	}
	return value, ok
}

// NoteMissing reads rows now, so that a Get before the next commit need not read the engine, whether they exist or not. Rows written in the
// meantime are still found. It reads in key order, in which each seek can continue from the last.
func (s *Shard) NoteMissing(keys iter.Seq[[]byte]) {
	s.Together(func() {
		missing := slices.DeleteFunc(slices.SortedFunc(keys, bytes.Compare), s.Holds)
		for i, value := range s.committed.getAll(missing) {
			s.noted[string(missing[i])] = value
		}
	})
}

// Holds reports whether Get can return the row without reading the engine.
func (s *Shard) Holds(key []byte) bool {
	_, state := s.overlay.get(key)
	_, isNoted := s.noted[string(key)]
	return state != absent || s.cache.has(s.cached, key) || isNoted
}

// Scan calls fn for the rows in [start, end) in key order until it returns false. A
// nil end means the end of the shard. It sees the rows as they were when it began, so
// fn may write.
func (s *Shard) Scan(start, end []byte, fn func(key, value []byte) bool) {
	if s.overlay.empty() {
		s.committed.Scan(start, end, fn)
		return
	}
	it := s.committed.iterator(start, end)
	if it == nil {
		return
	}
	defer s.committed.release(it) // as in Reader.Scan
	// A scan inside fn finds scratch taken and makes its own.
	scratch := s.scratch
	s.scratch = nil
	written := s.overlay.appendRows(scratch[:0], span{start, end})
	s.merge(it, written, s.overlay.spans, fn)
	clear(written)
	s.scratch = written[:0]
}

// merge walks the committed rows and the written ones, which replace them, side by side.
func (s *Shard) merge(it Iterator, written []pending, spans []span, fn func(key, value []byte) bool) {
	valid := it.First()
	for valid || len(written) > 0 {
		order := 1
		switch {
		case len(written) == 0:
			order = -1
		case valid:
			order = bytes.Compare(it.Key()[prefixLen:], written[0].key)
		}
		more := true
		if order < 0 {
			if !shadowed(spans, it.Key()[prefixLen:]) {
				more = fn(s.committed.row(it))
			}
		} else if written[0].state == present {
			more = fn(written[0].key, written[0].value)
		}
		if !more {
			return
		}
		if order <= 0 {
			valid = it.Next()
		}
		if order >= 0 {
			written = written[1:]
		}
	}
}

// Set writes a row and takes ownership of key and value.
func (s *Shard) Set(key, value []byte) {
	s.mustNotBeFlushed()
	s.overlay.write(key, value, present)
}

// Delete removes a row.
func (s *Shard) Delete(key []byte) {
	s.mustNotBeFlushed()
	key, _ = s.committed.copies.pair(key, nil)
	s.overlay.write(key, nil, deleted)
}

// DeleteRange removes the rows in [start, end), including uncommitted ones. A nil end
// means the end of the shard.
func (s *Shard) DeleteRange(start, end []byte) {
	s.mustNotBeFlushed()
	if end != nil && bytes.Compare(start, end) >= 0 {
		return
	}
	s.overlay.deleteRange(span{bytes.Clone(start), bytes.Clone(end)})
}

// Flush adds the uncommitted writes to b, range deletes first and then rows in key
// order. They remain readable, and nothing more may be written until Committed. If a
// read has failed, Flush returns that error and the writes must be discarded.
func (s *Shard) Flush(b Batch) error {
	s.mustNotBeFlushed()
	s.overlay.sort()
	s.Together(s.dropShortLived)
	if err := s.Err(); err != nil {
		return err
	}
	s.flushed = true
	r := s.committed
	for _, removed := range s.overlay.spans {
		b.DeleteRange(r.bounds(removed.start, removed.end))
		s.counters.RangeDeletes++
	}
	for _, i := range s.overlay.order {
		row := &s.overlay.rows[i]
		key := r.fullKey(row.key)
		switch row.state {
		case absent:
			continue
		case present:
			b.Set(key, row.value)
		case deleted:
			b.Delete(key)
		}
		s.counters.KeyWrites++
	}
	return nil
}

// dropShortLived forgets the rows that were both created and deleted since the last commit. Checking that the engine lacks a row is
// cheaper than a tombstone, which is logged, inserted, flushed and compacted, and slows scans until then.
func (s *Shard) dropShortLived() {
	for _, i := range s.overlay.order {
		if row := &s.overlay.rows[i]; row.state == deleted && row.mayBeNew && !s.cache.has(s.cached, row.key) {
			if _, exists := s.committed.Get(row.key); !exists {
				row.state = absent
			}
		}
	}
}

// Committed tells the shard that the batch of the last Flush has been committed.
func (s *Shard) Committed() {
	if !s.flushed {
		panic("store: Committed called without a preceding Flush")
	}
	for _, removed := range s.overlay.spans {
		s.cache.dropRange(s.cached, removed)
	}
	for i := range s.overlay.rows {
		row := &s.overlay.rows[i]
		if row.state == present {
			s.cache.put(s.cached, row.key, row.value)
		} else {
			s.cache.drop(s.cached, row.key)
		}
	}
	if !s.overlay.empty() {
		s.timers.invalidate(&s.overlay)
		clear(s.noted)
	}
	s.overlay.reset()
	s.flushed = false
}

// Forget discards the shard's cached rows and unflushed writes, after an install has
// replaced its rows.
func (s *Shard) Forget() {
	s.mustNotBeFlushed()
	s.overlay.reset()
	clear(s.noted)
	s.cache.forget(s.cached)
	s.timers.clear()
}

// Release frees the shard's part of the shared cache when the shard is no longer used.
func (s *Shard) Release() {
	s.cache.forget(s.cached)
	s.cache.takeBack(&s.timers.borrowed)
}

// Err returns the first I/O error, which is never cleared. Anything computed after it
// must be discarded.
func (s *Shard) Err() error {
	if err := s.committed.Err(); err != nil {
		return fmt.Errorf("apply to shard: %w", err)
	}
	return nil
}

// Counters returns what the shard cost so far.
func (s *Shard) Counters() Counters {
	c := s.counters
	c.Gets, c.Scans, c.ScannedRows = s.committed.gets, s.committed.scans, s.committed.rows
	return c
}

func (s *Shard) mustNotBeFlushed() {
	if s.flushed {
		panic("store: the previously flushed writes have not been committed")
	}
}
