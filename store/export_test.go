package store

import (
	"bytes"
	"context"
	"time"
)

// ImportDir is where imports write, inside the database's directory.
const ImportDir = importDir

// SetImportFileBytes makes imports begin a new file after about n bytes.
func (p *Pebble) SetImportFileBytes(n uint64) { p.importFileBytes = n }

// Sink moves what is in memtables to a table, and with lowest all rows to the lowest level.
func (p *Pebble) Sink(lowest bool) error {
	if lowest {
		return p.db.Compact(context.Background(), []byte{0}, []byte{0xff}, false)
	}
	return p.db.Flush()
}

// RecordSynced updates the ledger without waiting for its interval.
func (p *Pebble) RecordSynced() { p.tracker.record() }

// SetCloseTimeout changes how long Close waits for the engine's users.
func (p *Pebble) SetCloseTimeout(d time.Duration) { p.gate.timeout = d }

// AwaitCleanup returns when Pebble has removed the files that are obsolete now.
func (p *Pebble) AwaitCleanup() { p.db.TestOnlyWaitForCleaning() }

// Keep pins the rows with the given ascending keys in the cache, as reading ahead does. It reads the missing ones in one scan.
func (s *Shard) Keep(run [][]byte) {
	var first, last []byte
	for _, key := range run {
		if !s.cache.keep(s.cached, key) {
			if last = key; first == nil {
				first = key
			}
		}
	}
	if first == nil {
		return
	}
	s.committed.Scan(first, append(bytes.Clone(last), 0), func(key, value []byte) bool {
		s.keepRow(key, value)
		return true
	})
}
