package datadir

import (
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strconv"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"

	"github.com/carillon-scheduler/carillon/internal/base/nodeerr"
)

// The LOCK file holds no data, only notes about the process. Its first line is the id of the last process that took the
// directory. A second line, "refused STORE BOOTS REASON", marks the directory as permanently refused while its ident file has
// that store and that number of starts. Restoring another copy over the directory therefore lifts the mark.

// maxLockBytes bounds how much of the LOCK file is read.
const maxLockBytes = 4096

func (d *Dir) takeLock() error {
	flags := os.O_RDWR | os.O_CREATE
	if runtime.GOOS == "windows" { // there TryLockFile always creates the file, and panics if it is also asked to
		flags = os.O_RDWR
	}
	lock, err := fileutil.TryLockFile(d.file(lockFile), flags, 0o600)
	if errors.Is(err, fileutil.ErrLocked) {
		return fmt.Errorf("%w by %s", nodeerr.ErrDataDirInUse, lockHolder(d.file(lockFile)))
	}
	if err != nil {
		return fmt.Errorf("lock: %w", err)
	}
	d.lock = lock
	return nil
}

// lockHolder describes the process that wrote the lock file. It is only for messages, because the id may be out of date.
func lockHolder(path string) string {
	if file, err := os.Open(path); err == nil {
		defer file.Close()
		first, _, _ := readLock(file)
		if pid, err := strconv.Atoi(first); err == nil {
			return fmt.Sprintf("process %d", pid)
		}
	}
	return "another process"
}

// readLock returns the first two lines of a LOCK file.
func readLock(file *os.File) (pid, refusal string, err error) {
	content, err := io.ReadAll(io.NewSectionReader(file, 0, maxLockBytes))
	pid, refusal, _ = strings.Cut(string(content), "\n")
	return pid, strings.TrimSpace(refusal), err
}

// WritePID records this process as the holder of the lock. It preserves a recorded refusal.
func (d *Dir) WritePID() error {
	if d.inMemory {
		return nil
	}
	_, refusal, err := readLock(d.lock.File)
	if err != nil {
		return fmt.Errorf("lock: %w", err)
	}
	return d.writeLock(refusal)
}

func (d *Dir) writeLock(refusal string) error {
	content := strings.TrimSpace(strconv.Itoa(os.Getpid())+"\n"+refusal) + "\n"
	_, err := d.lock.WriteAt([]byte(content), 0)
	if err == nil {
		err = d.lock.Truncate(int64(len(content)))
	}
	if err == nil && refusal != "" {
		err = d.lock.Sync()
	}
	if err != nil {
		return fmt.Errorf("lock: %w", err)
	}
	return nil
}

func refusalPrefix(store string, boots uint64) string {
	return fmt.Sprintf("refused %s %d ", store, boots)
}

// RefusePermanently makes every later start on the directory fail for this reason, even when the peer that supplied the
// evidence is unreachable. It returns the error for the current start.
func (d *Dir) RefusePermanently(reason string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	reason = strings.Join(strings.Fields(reason), " ")
	return errors.Join(refusedError(reason), d.writeLock(refusalPrefix(d.ident.StoreUUID, d.storedBoots)+reason))
}

// checkRefusal returns the error that RefusePermanently has recorded for a directory with this ident file.
func (d *Dir) checkRefusal(stored Ident) error {
	_, refusal, err := readLock(d.lock.File)
	if err != nil {
		return fmt.Errorf("lock: %w", err)
	}
	if reason, ok := strings.CutPrefix(refusal, refusalPrefix(stored.StoreUUID, stored.Boots)); ok {
		return refusedError(reason)
	}
	return nil
}

// refusedError is the reason for which a directory is permanently refused, with the remedy.
type refusedError string

func (e refusedError) Error() string { return string(e) }
