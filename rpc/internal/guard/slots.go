package guard

import (
	"context"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/shard"
)

// AcquireSlot takes a slot of a semaphore. It fails with busy if timeout, which may be nil, fires first.
//
// A call first passes a semaphore of the same size that belongs to its identity. One identity can therefore use every slot, but its
// further calls wait behind those of other identities.
func AcquireSlot(ctx context.Context, slots chan struct{}, timeout <-chan time.Time, busy error) (release func(), err error) {
	take := func(semaphore chan struct{}) error {
		select {
		case semaphore <- struct{}{}:
			return nil
		case <-timeout:
			return busy
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	c := CallerOf(ctx)
	own, leave := c.guard.Pools.Slots.Join(call.SlotQueueKey{Shared: slots, Identity: c.PoolIdentity()})
	if err = take(own); err == nil {
		if err = take(slots); err == nil {
			return func() { <-slots; <-own; leave() }, nil
		}
		<-own
	}
	leave()
	return nil, err
}

// scanQueueTimeout is how long a call that scans many rows waits for the calls before it.
const scanQueueTimeout = 10 * time.Second

// OneAtATime is a semaphore with one slot, which identities take in turns. The zero value is ready to use.
type OneAtATime struct {
	once sync.Once
	slot chan struct{}
}

// Acquire takes the slot. It fails with busy if timeout, which may be nil, fires first.
func (o *OneAtATime) Acquire(ctx context.Context, timeout <-chan time.Time, busy error) (release func(), err error) {
	o.once.Do(func() { o.slot = make(chan struct{}, 1) })
	return AcquireSlot(ctx, o.slot, timeout, busy)
}

// AcquireForScan takes the slot for an expensive scan. If it does not become free in time, it fails with reason.
func (o *OneAtATime) AcquireForScan(ctx context.Context, reason string) (release func(), err error) {
	return o.Acquire(ctx, time.After(scanQueueTimeout), &shard.Overloaded{Reason: reason, RetryAfter: time.Second})
}
