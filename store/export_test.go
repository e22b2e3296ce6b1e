package store

import "context"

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
