package datadir

import (
	"syscall"

	"golang.org/x/sys/windows"
)

// outOfSpaceErrors are the errors of a full disk, a quota and a file size limit.
var outOfSpaceErrors = []syscall.Errno{
	windows.ERROR_DISK_FULL, windows.ERROR_HANDLE_DISK_FULL, windows.ERROR_DISK_QUOTA_EXCEEDED, windows.ERROR_FILE_TOO_LARGE,
}
