package store

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// DiskSpace returns the bytes available to this process, and the total bytes, of the file system that contains the directory dir.
// total is 0 if the file system does not report its size.
func DiskSpace(dir string) (free, total uint64, err error) {
	usage, err := vfs.Default.GetDiskUsage(dir)
	if err != nil {
		return 0, 0, fmt.Errorf("read free space of %s: %w", dir, err)
	}
	return usage.AvailBytes, usage.TotalBytes, nil
}
