package rpc

import (
	"context"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/internal/shard"
)

// scanQueueTimeout is how long a call that scans many rows waits for the calls before it.
const scanQueueTimeout = 10 * time.Second

// oneAtATime is a semaphore with one slot, which identities take in turns. The zero value is ready to use.
type oneAtATime struct {
	once sync.Once
	slot chan struct{}
}

// acquire takes the slot. It fails with busy if timeout, which may be nil, fires first.
func (o *oneAtATime) acquire(ctx context.Context, timeout <-chan time.Time, busy error) (release func(), err error) {
	o.once.Do(func() { o.slot = make(chan struct{}, 1) })
	return acquireSlot(ctx, o.slot, timeout, busy)
}

// acquireForScan takes the slot for an expensive scan. If it does not become free in time, it fails with reason.
func (o *oneAtATime) acquireForScan(ctx context.Context, reason string) (release func(), err error) {
	return o.acquire(ctx, time.After(scanQueueTimeout), &shard.Overloaded{Reason: reason, RetryAfter: time.Second})
}
