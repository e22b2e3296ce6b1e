package datadir

import (
	"fmt"
	"syscall"

	"golang.org/x/sys/windows"
)

// outOfSpaceErrors are the errors of a full disk, a quota and a file size limit.
var outOfSpaceErrors = []syscall.Errno{
	windows.ERROR_DISK_FULL, windows.ERROR_HANDLE_DISK_FULL, windows.ERROR_DISK_QUOTA_EXCEEDED, windows.ERROR_FILE_TOO_LARGE,
}

// Space returns the bytes available to this process, and the total bytes, of the volume that contains the directory path.
func Space(path string) (free, total uint64, err error) {
	name, err := windows.UTF16PtrFromString(path)
	if err == nil {
		err = windows.GetDiskFreeSpaceEx(name, &free, &total, nil)
	}
	if err != nil {
		return 0, 0, fmt.Errorf("read free space of %s: %w", path, err)
	}
	return free, total, nil
}
