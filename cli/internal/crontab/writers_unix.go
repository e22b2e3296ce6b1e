//go:build unix

package crontab

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// checkWriters refuses a file through which a user could run commands as someone else. It examines the open file, because the name may
// lead to another one at any moment.
func (l *loader) checkWriters(f *os.File) error {
	if l.trustsWriters {
		return nil
	}
	info, err := f.Stat()
	if err != nil {
		return err
	}
	var problem string
	switch stat, mode := info.Sys().(*syscall.Stat_t), info.Mode(); {
	case stat.Uid != 0 && stat.Uid != l.owner:
		problem = fmt.Sprintf("belongs to the user with id %d", stat.Uid)
	case mode&0o002 != 0, mode&0o020 != 0 && stat.Gid != 0:
		problem = "is writable by its group or by everyone"
	default:
		return nil
	}
	return fmt.Errorf("%s %s, who could gain privileges through it; let only root write it, or choose who runs it with --user "+
		"(--user root trusts its writers)", l.name, problem)
}

// checkLink refuses a file in a directory that was reached through another user's symbolic link, which could lead to any of root's files.
func (l *loader) checkLink(f *os.File) error {
	if l.trustsWriters {
		return nil
	}
	opened, err := f.Stat()
	if err != nil {
		return err
	}
	entry, err := os.Lstat(l.path)
	if err != nil {
		return err
	}
	switch uid := entry.Sys().(*syscall.Stat_t).Uid; {
	case os.SameFile(opened, entry):
	case entry.Mode()&os.ModeSymlink == 0:
		return errors.New("the file was replaced while it was being read")
	case uid != 0 && uid != l.owner:
		return fmt.Errorf("the symbolic link belongs to the user with id %d; it must belong to root", uid)
	}
	return nil
}
