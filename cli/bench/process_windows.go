package bench

import (
	"io/fs"
	"syscall"
	"time"
)

// ownCPUTime returns the user and system time of this process.
func ownCPUTime() (time.Duration, error) {
	self, err := syscall.GetCurrentProcess()
	if err != nil {
		return 0, err
	}
	var created, exited, kernel, user syscall.Filetime
	if err := syscall.GetProcessTimes(self, &created, &exited, &kernel, &user); err != nil {
		return 0, err
	}
	return elapsed(kernel) + elapsed(user), nil
}

// elapsed converts a Filetime that holds an amount of time, in units of 100 ns, rather than a date.
func elapsed(t syscall.Filetime) time.Duration {
	return time.Duration(int64(t.HighDateTime)<<32|int64(t.LowDateTime)) * 100
}

// allocated returns a file's length, because its FileInfo does not include the allocated space.
func allocated(info fs.FileInfo) int64 { return info.Size() }
