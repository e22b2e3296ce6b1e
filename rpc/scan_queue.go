package rpc

import (
	"context"
	"time"

	"github.com/carillon-scheduler/carillon/internal/shard"
)

// scanQueueTimeout is how long a call that scans many rows waits for the calls before it.
const scanQueueTimeout = 10 * time.Second

// acquireScan takes a slot of a semaphore that limits expensive scans. If none becomes free in time, it fails with reason.
func acquireScan(ctx context.Context, slots chan struct{}, reason string) (release func(), err error) {
	return acquireSlot(ctx, slots, time.After(scanQueueTimeout), &shard.Overloaded{Reason: reason, RetryAfter: time.Second})
}
