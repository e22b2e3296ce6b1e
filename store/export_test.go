package store

import (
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
