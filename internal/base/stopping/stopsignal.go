// Package stopping has the helpers for a graceful stop. It lets a step finish after its context has ended, and decides whether a subprocess
// was ended by the signal that is stopping its worker. Everything in it is safe for concurrent use.
//
// Ctrl-C, dumb-init and systemd signal a worker and its subprocesses together. The worker cannot see the signals that a subprocess
// receives, so it infers them from the exit status and from the time of the exit.
package stopping

import (
	"context"
	"os"
	"slices"
	"syscall"
	"time"
)

const (
	// skew is the longest time between the worker's signal and a subprocess's for them to count as one.
	skew = 500 * time.Millisecond
	// latency is how long the worker may take to act on a signal of its own.
	latency = 20 * time.Millisecond
)

// signals are those that stop a worker.
var signals = []syscall.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM}

type shutdownKey struct{}

// shutdown has the time at which a worker began to stop, once began is closed.
type shutdown struct {
	began chan struct{}
	at    time.Time
}

// Watch returns a context for the handlers of a worker that begins to stop when running ends.
func Watch(parent, running context.Context) context.Context {
	s := &shutdown{began: make(chan struct{})}
	context.AfterFunc(running, func() {
		s.at = time.Now()
		close(s.began)
	})
	return context.WithValue(parent, shutdownKey{}, s)
}

// Ended reports whether the worker's stop signal has ended a subprocess that has just failed. A program that handles the signal may
// exit with any code, so every failure right after the signal counts. The subprocess may have been faster than the worker, so Ended
// waits briefly for a stop. It returns false unless ctx derives from [Watch].
func Ended(ctx context.Context, state *os.ProcessState) bool {
	s, ok := ctx.Value(shutdownKey{}).(*shutdown)
	if !ok || state == nil {
		return false
	}
	signalled, wait := showsSignal(state), latency
	if signalled {
		wait = skew
	}
	select {
	case <-s.began:
		return signalled || time.Since(s.at) < skew
	case <-time.After(wait):
		return false
	}
}

// showsSignal reports whether a process was killed by one of signals, or exited with the code by which shells report that.
func showsSignal(state *os.ProcessState) bool {
	if status, ok := state.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return slices.Contains(signals, status.Signal())
	}
	return slices.Contains(signals, syscall.Signal(state.ExitCode()-128))
}
