//go:build unix

package clusterinit

import (
	"io/fs"
	"os"
	"syscall"
)

// copyOwner gives the file at path the user and group of model.
func copyOwner(model fs.FileInfo, path string) error {
	stat := model.Sys().(*syscall.Stat_t)
	return os.Lchown(path, int(stat.Uid), int(stat.Gid))
}
