//go:build unix

package peer

import (
	"io/fs"
	"os"
	"syscall"
)

func isExposed(file fs.FileInfo) bool {
	stat, ok := file.Sys().(*syscall.Stat_t)
	return modeExposes(file.Mode(), ok && stat.Uid == 0 && os.Geteuid() != 0)
}

// modeExposes reports whether a secret file's mode gives access to others. If root provides the file for a process of another user,
// its group may read it: that is the only way in which Kubernetes mounts a Secret for such a process without exposing it to all.
func modeExposes(mode fs.FileMode, providedByRoot bool) bool {
	if providedByRoot {
		return mode&0o037 != 0
	}
	return mode&0o077 != 0
}
