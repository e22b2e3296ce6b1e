package datadir

import (
	"os"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"
)

const probeFile = "PROBE"

// Probe makes small synced writes to the directory's disk, so that a stall shows even while the store is idle or waits for
// something other than a sync. It is not safe for concurrent use.
type Probe struct {
	path string
	file *os.File
}

// Probe returns a Probe, which the caller must close.
func (d *Dir) Probe() *Probe { return &Probe{path: d.file(probeFile)} }

// Write overwrites one byte and waits until it is on the disk.
func (p *Probe) Write() (err error) {
	if p.file == nil {
		if p.file, err = os.OpenFile(p.path, os.O_WRONLY|os.O_CREATE, 0o600); err != nil {
			return err
		}
		_ = os.Remove(p.path) // Windows cannot remove an open file, and one that stays is harmless
	}
	if _, err := p.file.WriteAt([]byte{1}, 0); err != nil {
		return err
	}
	return fileutil.Fdatasync(p.file)
}

// Close releases the file.
func (p *Probe) Close() {
	if p.file != nil {
		_ = p.file.Close() // its content does not matter
	}
}
