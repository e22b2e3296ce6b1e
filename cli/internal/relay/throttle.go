package relay

import (
	"sync"
	"time"
)

// throttle records the end of the pause that the host requested with Retry-After. It
// is safe for concurrent use.
type throttle struct {
	mu    sync.Mutex
	until time.Time
}

// extend throttles the host for at least d from now, and reports whether it was throttled already.
func (t *throttle) extend(d time.Duration) (already bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	already = now.Before(t.until)
	if until := now.Add(d); until.After(t.until) {
		t.until = until
	}
	return already
}

// remaining is how much longer the host is throttled, or 0.
func (t *throttle) remaining() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return max(0, time.Until(t.until))
}
