package staleness

import (
	"context"
	"sync"
	"time"
)

// Tracker holds one call's limit on the age of its stale reads, and the greatest age so far. It is safe for concurrent use.
type Tracker struct {
	limit time.Duration

	mu      sync.Mutex
	worst   Age
	hasRead bool
}

type trackerKey struct{}

// Track returns a context whose reads are tracked. A limit of 0 accepts any age.
func Track(ctx context.Context, limit time.Duration) (context.Context, *Tracker) {
	t := &Tracker{limit: limit}
	return context.WithValue(ctx, trackerKey{}, t), t
}

// Untracked returns a context for reads whose results are not part of the call's response.
func Untracked(ctx context.Context) context.Context {
	return context.WithValue(ctx, trackerKey{}, nil)
}

// Accept reports whether the call that ctx belongs to may use data of the given age. If so, the age counts toward the one in
// its response.
func Accept(ctx context.Context, age Age) bool {
	t, ok := ctx.Value(trackerKey{}).(*Tracker)
	if !ok {
		return true
	}
	if t.limit > 0 && age.Exceeds(t.limit) {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.worst, t.hasRead = t.worst.Worse(age), true
	return true
}

// Worst returns the greatest age that was accepted, and whether there was any.
func (t *Tracker) Worst() (worst Age, hasRead bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.worst, t.hasRead
}
