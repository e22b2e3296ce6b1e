package datadir

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"

	"github.com/carillon-scheduler/carillon/internal/base/nodeerr"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// ExitRefused is the exit code of a node that must not use its data directory.
	ExitRefused = 1
	// ExitStorageFailed is the exit code of a node whose storage cannot be written or can no longer be trusted.
	ExitStorageFailed = 70
	// maxFatalBytes limits the cause in the process's last log line.
	maxFatalBytes = 400
)

// Terminator ends the process when a graceful stop is impossible. Pebble and etcd report such failures through callbacks that run
// on their own goroutines, with locks held, and that must not return. A Terminator is safe for concurrent use: the first call
// ends the process, and later calls block.
type Terminator struct {
	Logger *slog.Logger
	// Exit ends the process with the given code. If it is nil or returns, the Terminator panics.
	Exit func(code int)
	// Remedy says how to replace a damaged data directory.
	Remedy string

	// exiting is never unlocked, so that simultaneous failures log one line.
	exiting sync.Mutex
}

// StorageFailed logs the cause and the remedy, and exits with ExitStorageFailed. It does not return.
func (t *Terminator) StorageFailed(err error) {
	t.exiting.Lock()
	t.Logger.Error("storage failed; exiting", "error", firstLine(err), "remedy", remedyFor(err, t.Remedy))
	t.exit(ExitStorageFailed, err)
}

// Refused logs why the data directory must not be used, and exits with ExitRefused. It does not return.
func (t *Terminator) Refused(err error) {
	t.exiting.Lock()
	t.Logger.Error(err.Error())
	t.exit(ExitRefused, err)
}

func (t *Terminator) exit(code int, err error) {
	if t.Exit != nil {
		t.Exit(code)
	}
	panic(err)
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
	for _, errno := range outOfSpaceErrors {
		if strings.Contains(err.Error(), errno.Error()) {
			return true
		}
	}
	return false
}

type damageError struct{ error }

func (e damageError) Unwrap() error { return e.error }

// Damaged marks an error about a damaged file of the data directory. The safe way to replace the directory depends on whether the node
// has peers, so ExplainError adds it.
func Damaged(err error) error { return damageError{err} }

// ExplainError adds a remedy to err if it was caused by damage or a lack of space, and returns other errors unchanged.
// replace says how to replace a damaged data directory.
func ExplainError(err error, replace string) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, store.ErrDamaged):
		return fmt.Errorf("%w; %s", err, replace)
	case errors.As(err, new(damageError)):
		return fmt.Errorf("%w. If that does not help: %s", err, replace)
	case isOutOfSpace(err):
		return fmt.Errorf("%w: %s; %s", nodeerr.ErrStorageFailed, firstLine(err), spaceRemedy)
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
