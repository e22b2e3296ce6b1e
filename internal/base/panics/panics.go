// Package panics turns a panic into an error, for clients that may share a process with a node. It has no state.
package panics

import (
	"errors"
	"log/slog"
	"runtime/debug"
)

// errPanic omits the panic's value, which may contain a secret.
var errPanic = errors.New("internal error (panic); the log has the details")

// Catch calls f. If f panics, it logs the stack and returns an error.
func Catch(log *slog.Logger, f func() error) (err error) {
	defer func() {
		if value := recover(); value != nil {
			log.Error("recovered from a panic", "panic", value, "stack", string(debug.Stack()))
			err = errPanic
		}
	}()
	return f()
}
