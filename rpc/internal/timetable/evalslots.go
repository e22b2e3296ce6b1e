package timetable

import (
	"context"
	"runtime"
	"time"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/shard"
)

// EvalSlotTimeout is how long a call waits for a slot to evaluate a schedule.
const EvalSlotTimeout = 2 * time.Second

var ErrEvalBusy = &shard.Overloaded{Reason: "too many expensive schedules are being evaluated at once", RetryAfter: time.Second}

// EvalSlots is a semaphore for evaluating schedules that may be expensive. It has slots for half of the
// CPUs, so that the rest remain available to other calls.
type EvalSlots chan struct{}

func NewEvalSlots() EvalSlots { return make(EvalSlots, max(1, runtime.GOMAXPROCS(0)/2)) }

// Take acquires a slot and returns the function that releases it. The holder of a slot must not wait for other calls.
func (t EvalSlots) Take(ctx context.Context, timeout time.Duration) (done func(), err error) {
	return guard.AcquireSlot(ctx, t, time.After(timeout), ErrEvalBusy)
}

// TakeFor acquires a slot for evaluating s. A cheap schedule needs none, so that it never waits behind expensive ones.
func (t EvalSlots) TakeFor(ctx context.Context, s *carillonv1.Schedule) (done func(), err error) {
	if !mayBeCostly(s) {
		return func() {}, nil
	}
	return t.Take(ctx, EvalSlotTimeout)
}

// Await is like TakeFor but waits until ctx ends. It is for calls that have already taken effect and cannot fail as
// overloaded.
func (t EvalSlots) Await(ctx context.Context, s *carillonv1.Schedule) (done func(), err error) {
	if !mayBeCostly(s) {
		return func() {}, nil
	}
	return guard.AcquireSlot(ctx, t, nil, nil)
}

// mayBeCostly reports whether evaluating a schedule may take more than microseconds. Plain cron expressions are fast, but
// exclusions and skipped daylight saving gaps can remove every match for centuries.
func mayBeCostly(s *carillonv1.Schedule) bool {
	c := s.GetCron()
	return c.GetExclude() != nil || c.GetGap() == carillonv1.Gap_GAP_SKIP
}

// Evaluator holds what the job and schedule services need to evaluate schedules, and the limits on doing so.
type Evaluator struct {
	Calendar *schedule.Calendar
	Slots    EvalSlots
	// MaxFires is the server's limit on a recurring job's occurrences per day, or 0 for no limit.
	MaxFires uint64
}
