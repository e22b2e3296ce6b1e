//go:build !(linux || darwin || freebsd || windows)

package datadir

import "syscall"

// outOfSpaceErrors are the errors of a full disk, a quota and a file size limit.
var outOfSpaceErrors = []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.EFBIG}

// Space returns zeros, because the size of a file system is not available on this platform.
func Space(string) (free, total uint64, err error) { return 0, 0, nil }
