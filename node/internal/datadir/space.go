package datadir

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/internal/base/nodeerr"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// minFreeBytes is the free space that a start needs: two segments of etcd's log, and the first files of both databases. It
	// is kept low so that a node on a nearly full disk can still be started to delete data.
	minFreeBytes = 16 << 20

	spaceRemedy = "free space on the data directory's disk, or enlarge the disk or its quota, and start the node again"
)

// CheckFreeSpace returns an error if a start would run out of space halfway. It accepts a file system that does not report its
// size.
func CheckFreeSpace(dir string) error {
	free, total, err := store.DiskSpace(dir)
	if err != nil {
		return nil
	}
	return requireFreeSpace(dir, free, total)
}

func requireFreeSpace(dir string, free, total uint64) error {
	if total == 0 || free >= minFreeBytes {
		return nil
	}
	return fmt.Errorf("%w: data directory %s has %d MiB free, and a start needs %d MiB; %s",
		nodeerr.ErrStorageFailed, dir, free>>20, minFreeBytes>>20, spaceRemedy)
}
