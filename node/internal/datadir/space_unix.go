//go:build !windows

package datadir

import "syscall"

// outOfSpaceErrors are the errors of a full disk, a quota and a file size limit.
var outOfSpaceErrors = []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.EFBIG}
