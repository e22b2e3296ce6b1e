package rpc

import (
	"context"
	"runtime"
	"time"

	"github.com/carillon-scheduler/carillon/internal/shard"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// evalSlotTimeout is how long a call waits for a slot to evaluate a schedule.
const evalSlotTimeout = 2 * time.Second

var errEvalBusy = &shard.Overloaded{Reason: "too many expensive schedules are being evaluated at once", RetryAfter: time.Second}

// evalSlots is a semaphore for evaluating schedules that may be expensive. It has slots for half of the
// CPUs, so that the rest remain available to other calls.
type evalSlots chan struct{}

func newEvalSlots() evalSlots { return make(evalSlots, max(1, runtime.GOMAXPROCS(0)/2)) }

// take acquires a slot and returns the function that releases it. The holder of a slot must not wait for other calls.
func (t evalSlots) take(ctx context.Context, timeout time.Duration) (done func(), err error) {
	return acquireSlot(ctx, t, time.After(timeout), errEvalBusy)
}

// takeFor acquires a slot for evaluating s. A cheap schedule needs none, so that it never waits behind expensive ones.
func (t evalSlots) takeFor(ctx context.Context, s *carillonv1.Schedule) (done func(), err error) {
	if !mayBeCostly(s) {
		return func() {}, nil
	}
	return t.take(ctx, evalSlotTimeout)
}

// await is like takeFor but waits until ctx ends. It is for calls that have already taken effect and cannot fail as
// overloaded.
func (t evalSlots) await(ctx context.Context, s *carillonv1.Schedule) (done func(), err error) {
	if !mayBeCostly(s) {
		return func() {}, nil
	}
	return acquireSlot(ctx, t, nil, nil)
}

// mayBeCostly reports whether evaluating a schedule may take more than microseconds. Plain cron expressions are fast, but
// exclusions and skipped daylight saving gaps can remove every match for centuries.
func mayBeCostly(s *carillonv1.Schedule) bool {
	c := s.GetCron()
	return c.GetExclude() != nil || c.GetGap() == carillonv1.Gap_GAP_SKIP
}
