package client

import (
	"sync"
	"time"
)

// budget is a token bucket that keeps retries from multiplying the load on an
// overloaded server. A retry after overload takes a token; new calls and the passage
// of time add tokens. Retries that wait for a leader or for a node to start are free:
// they cost the cluster almost nothing, and a leader change fails many calls at once
// that all succeed a moment later.
type budget struct {
	mu     sync.Mutex
	tokens float64
	filled time.Time
}

func newBudget() *budget { return &budget{tokens: budgetMax, filled: time.Now()} }

// called credits the budget for one new call.
func (b *budget) called() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.tokens = min(budgetMax, b.tokens+budgetPerCall)
}

// retry takes a token and reports whether there was one.
func (b *budget) retry() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	b.tokens = min(budgetMax, b.tokens+now.Sub(b.filled).Seconds()*budgetPerSecond)
	b.filled = now
	if b.tokens < 1 {
		return false
	}
	b.tokens--
	return true
}
