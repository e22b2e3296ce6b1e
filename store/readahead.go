package store

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
)

// A backlog that outgrows the cache is read in the order in which it was evicted, so every claim would miss. But the ready rows of a
// stream are adjacent and are claimed in key order, and the next row costs a fraction of a seek. A miss therefore reads ahead. That
// needs nothing from the dispatcher, so followers do it too.

// minReadAhead and maxReadAhead bound the rows that one miss reads ahead.
const (
	minReadAhead = 3
	maxReadAhead = 64
)

// readAhead caches the rows that follow a ready row in its stream. The row must exist: after a deleted one, and in the next stream, a
// scan could have to skip any number of tombstones.
func (s *Shard) readAhead(key []byte) {
	if !s.cache.admits(key) || key[0] != keys.KindReady || s.cache.budget == 0 {
		return
	}
	ref, err := query.DecodeReady(key)
	if err != nil {
		return // the state machine reports corrupt rows
	}
	left := s.cache.readAheadRows()
	end := keys.PrefixEnd(keys.ReadyStreamPrefix(ref.Queue, ref.Priority, ref.Tenant, ref.FairnessKey))
	s.committed.Scan(append(bytes.Clone(key), 0), end, func(key, value []byte) bool {
		s.keepRow(key, value)
		left--
		return left > 0
	})
}

// keepRow pins a committed row in the cache. It copies the row, so that it does not retain the others that were read with it.
func (s *Shard) keepRow(key, value []byte) {
	row := slices.Concat(key, value)
	s.cache.put(s.cached, row[:len(key):len(key)], row[len(key):])
	s.cache.keep(s.cached, key)
}

// readAheadRows returns how many rows to read ahead. The number falls as the pinned half of the cache fills, so that many streams do
// not evict each other's rows before they are claimed.
func (c *Cache) readAheadRows() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	budget := c.budget - c.lent
	return max(minReadAhead, maxReadAhead*(budget-2*c.kept.bytes)/budget)
}
