package command

import (
	"os"
	"slices"
	"sync"
	"syscall"
	"time"
)

// A service manager may signal the worker and its programs together, as systemd does by
// default. The worker cannot see the signals that a program receives, so it infers them
// from the program's exit status and from when it exited.
const (
	// signalSkew is the longest time between the worker's signal and a program's for
	// them to count as one.
	signalSkew = 500 * time.Millisecond
	// signalLatency is how long the worker may take to act on a signal of its own.
	signalLatency = 20 * time.Millisecond
)

// stopSignals are the signals that shut a worker down.
var stopSignals = []syscall.Signal{syscall.SIGHUP, syscall.SIGINT, syscall.SIGTERM}

// shutdownWatch records when the worker began to shut down during one run of a program.
type shutdownWatch struct {
	began    chan time.Time
	closed   chan struct{}
	watching sync.WaitGroup
}

// watchShutdown starts a goroutine, which close ends.
func watchShutdown(stopping <-chan struct{}) *shutdownWatch {
	w := &shutdownWatch{began: make(chan time.Time, 1), closed: make(chan struct{})}
	w.watching.Go(func() {
		select {
		case <-stopping:
			w.began <- time.Now()
		case <-w.closed:
		}
	})
	return w
}

func (w *shutdownWatch) close() {
	close(w.closed)
	w.watching.Wait()
}

// explains reports whether the signal that is stopping the worker also ended a program
// that has just failed. A program that handles the signal may exit with any code, so
// every failure right after the signal counts.
func (w *shutdownWatch) explains(state *os.ProcessState) bool {
	signalled, wait := endedByStopSignal(state), signalLatency
	if signalled {
		wait = signalSkew
	}
	select {
	case began := <-w.began:
		return signalled || time.Since(began) < signalSkew
	case <-time.After(wait):
		return false
	}
}

// endedByStopSignal reports whether a program was killed by one of stopSignals, or exited
// with the code by which shells report that.
func endedByStopSignal(state *os.ProcessState) bool {
	if status, ok := state.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return slices.Contains(stopSignals, status.Signal())
	}
	return slices.Contains(stopSignals, syscall.Signal(state.ExitCode()-128))
}
