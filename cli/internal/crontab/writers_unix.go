//go:build unix

package crontab

import (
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
