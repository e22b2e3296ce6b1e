package transport

import (
	"context"
	"sync/atomic"
	"time"
)

// recheckAfter is how soon a node that was too old is asked again.
const recheckAfter = time.Second

// RevisionCheck remembers whether one node is new enough for the client.
type RevisionCheck struct {
	ask       func(context.Context) (bool, error)
	hasPassed atomic.Bool
	// asking is a lock that a waiter can give up on, so that concurrent callers share a request. It guards failedAt.
	asking   chan struct{}
	failedAt time.Time
}

// NewRevisionCheck returns a check that the node passes once ask returns true.
func NewRevisionCheck(ask func(context.Context) (bool, error)) *RevisionCheck {
	return &RevisionCheck{ask: ask, asking: make(chan struct{}, 1)}
}

// HasPassed reports whether the node is known to be new enough. It does not block.
func (r *RevisionCheck) HasPassed() bool { return r.hasPassed.Load() }

// Check reports whether the node is new enough. It asks the node, unless that has passed already or has just failed.
func (r *RevisionCheck) Check(ctx context.Context) (bool, error) {
	select {
	case r.asking <- struct{}{}:
		defer func() { <-r.asking }()
	case <-ctx.Done():
		return false, ctx.Err()
	}
	if hasPassed := r.HasPassed(); hasPassed || time.Since(r.failedAt) < recheckAfter {
		return hasPassed, nil
	}
	hasPassed, err := r.ask(ctx)
	if err == nil && !hasPassed {
		r.failedAt = time.Now()
	}
	r.hasPassed.Store(hasPassed)
	return hasPassed, err
}

// Forget makes the next call check again, because the node may be restarting with another version.
func (r *RevisionCheck) Forget() { r.hasPassed.Store(false) }
