package datadir

import (
	"errors"
	"io/fs"
	"os"

	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
)

// A node's part in a failover is recorded in failoverFile. Renaming that to lastFailoverFile ends it, and atomically makes it the
// failover that the node presents to its peers. Package failover defines the content.
const (
	failoverFile     = "FAILOVER"
	lastFailoverFile = "last-failover"
)

// FailoverBegun reports whether the node is fenced by a failover that it has not finished.
func (d *Dir) FailoverBegun() bool { return !d.inMemory && isFile(d.file(failoverFile)) }

// ReadFailovers returns the records of the unfinished and of the last finished failover. Either may be nil.
func (d *Dir) ReadFailovers() (unfinished, last []byte, err error) {
	read := func(name string) []byte {
		content, readErr := os.ReadFile(d.file(name))
		if !errors.Is(readErr, fs.ErrNotExist) {
			err = errors.Join(err, readErr)
		}
		return content
	}
	if !d.inMemory {
		unfinished, last = read(failoverFile), read(lastFailoverFile)
	}
	return unfinished, last, err
}

// SaveFailover durably replaces the record of the unfinished failover.
func (d *Dir) SaveFailover(record []byte) error { return d.writeFile(failoverFile, record) }

// EndFailover durably makes the unfinished failover the last finished one.
func (d *Dir) EndFailover() error {
	return atomicfile.Rename(d.file(failoverFile), d.file(lastFailoverFile))
}

// AdoptFailover durably records the last failover of the cluster that a new store is about to join.
func (d *Dir) AdoptFailover(record []byte) error { return d.writeFile(lastFailoverFile, record) }

// DiscardControlPlane deletes the data of this node's etcd member, if it has one.
func (d *Dir) DiscardControlPlane() error {
	if err := os.RemoveAll(d.EtcdDir()); err != nil {
		return err
	}
	return atomicfile.SyncDir(d.path)
}
