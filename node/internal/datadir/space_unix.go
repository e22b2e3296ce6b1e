//go:build linux || darwin || freebsd

package datadir

import (
	"fmt"
	"syscall"
)

// outOfSpaceErrors are the errors of a full disk, a quota and a file size limit.
var outOfSpaceErrors = []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.EFBIG}

// Space returns the bytes available to this process, and the total bytes, of the file system that contains path.
func Space(path string) (free, total uint64, err error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(path, &s); err != nil {
		return 0, 0, fmt.Errorf("read free space of %s: %w", path, err)
	}
	return uint64(s.Bavail) * uint64(s.Bsize), uint64(s.Blocks) * uint64(s.Bsize), nil
}
