package node

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"syscall"

	"github.com/carillon-scheduler/carillon/store"
)

const (
	// exitStoreFailed is the process's exit code when its storage cannot be written or can no longer be trusted.
	exitStoreFailed = 70
	// maxFatalBytes limits the cause in the process's last log line.
	maxFatalBytes = 400
)

// exiting is locked by the goroutine that ends the process, so that simultaneous failures log one line.
var exiting sync.Mutex

// fatal ends the process without a graceful stop: the store can no longer be trusted, and its locks may be held.
func (n *Node) fatal(err error) {
	if n.cfg.InMemory {
		panic(err) // the process is a user's test, which may discard the log
	}
	exitWithFailure(n.logger, err, n.remedy())
}

// fatal is Node.fatal for a rescue, where no other node is left to copy the data from.
func fatal(logger *slog.Logger, err error) {
	exitWithFailure(logger, err, "rescue another node, or restore the whole data directory from a backup")
}

func exitWithFailure(logger *slog.Logger, err error, replace string) {
	exiting.Lock()
	logger.Error("storage failed; exiting", "error", firstLine(err), "remedy", remedyFor(err, replace))
	os.Exit(exitStoreFailed)
}

// remedyFor tells the operator what to do about a storage failure. replace says how to replace a damaged data directory.
func remedyFor(err error, replace string) string {
	switch {
	case isOutOfSpace(err):
		return spaceRemedy
	case errors.Is(err, store.ErrDamaged):
		return replace
	}
	return "check the disk and start the node again; if the error returns, " + replace
}

// isOutOfSpace reports whether a write failed on a full disk, a quota or a file size limit. It compares texts, because etcd
// does not always wrap the errors that it reports.
func isOutOfSpace(err error) bool {
	for _, errno := range []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.EFBIG} {
		if strings.Contains(err.Error(), errno.Error()) {
			return true
		}
	}
	return false
}

// explainStorageError adds the remedy to an error of Run that a damaged store or a lack of space has caused.
func explainStorageError(err error, replace string) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, store.ErrDamaged):
		return fmt.Errorf("%w; %s", err, replace)
	case isOutOfSpace(err):
		return fmt.Errorf("%w: %s; %s", ErrStorageFailed, firstLine(err), spaceRemedy)
	}
	return err
}

func firstLine(err error) string {
	line, _, _ := strings.Cut(err.Error(), "\n")
	if len(line) > maxFatalBytes {
		return strings.ToValidUTF8(line[:maxFatalBytes], "") + "..."
	}
	return line
}
