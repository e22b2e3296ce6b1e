//go:build unix

package bench

import (
	"io/fs"
	"syscall"
	"time"
)

// ownCPUTime returns the user and system time of this process.
func ownCPUTime() (time.Duration, error) {
	var self syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &self); err != nil {
		return 0, err
	}
	return time.Duration(self.Utime.Nano() + self.Stime.Nano()), nil
}

// allocated returns the disk space allocated to a file, or its length if the file system does not report that.
func allocated(info fs.FileInfo) int64 {
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		return st.Blocks * 512
	}
	return info.Size()
}
