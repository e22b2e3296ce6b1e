//go:build unix

package web

import (
	"fmt"
	"syscall"
)

// MaxConnections returns how many connections may be open while leaving the node enough file descriptors. A store that cannot
// open one of its own files fails.
func MaxConnections() (int, error) {
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return 0, fmt.Errorf("read limit of open files: %w", err)
	}
	return connectionsWithin(uint64(files.Cur)), nil
}
