package store

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// closeTimeout is how long Close waits for iterators, snapshots and calls in flight.
const closeTimeout = 10 * time.Second

// gate counts the users of a database, so that it is closed only when it has none. Pebble panics, or frees memory that is
// still being read, when it is closed under a user.
type gate struct {
	// closing is read for every row of a scan. The padding keeps it off the cache lines that other goroutines write.
	_       [64]byte
	closing atomic.Bool
	_       [64]byte

	users atomic.Int64
	// idle receives a signal when the last user leaves a gate that is closing.
	idle    chan struct{}
	timeout time.Duration

	// mu serializes calls of close and guards closed.
	mu     sync.Mutex
	closed bool
}

func newGate() *gate { return &gate{idle: make(chan struct{}, 1), timeout: closeTimeout} }

// enter adds a user, who must call leave. It returns false once the gate is closing.
func (g *gate) enter() bool {
	g.users.Add(1)
	if g.closing.Load() {
		g.leave()
		return false
	}
	return true
}

func (g *gate) leave() {
	if g.users.Add(-1) == 0 && g.closing.Load() {
		select {
		case g.idle <- struct{}{}:
		default:
		}
	}
}

// close refuses new users and waits for the current ones. It succeeds once; after a timeout it can be called again.
func (g *gate) close() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return ErrClosed
	}
	g.closing.Store(true)
	timeout := time.NewTimer(g.timeout)
	defer timeout.Stop()
	for g.users.Load() > 0 {
		select {
		case <-g.idle:
		case <-timeout.C:
			return fmt.Errorf("%d iterators, snapshots or calls are still open after %v", g.users.Load(), g.timeout)
		}
	}
	g.closed = true
	return nil
}
