package admin

import (
	"context"
	"log/slog"
	"math"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/clock"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/expand"
	"github.com/carillon-scheduler/carillon/node/internal/gateway"
	"github.com/carillon-scheduler/carillon/node/replica"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// LastInstant is the latest time that a virtual clock can show.
var LastInstant = time.Date(9999, time.December, 31, 23, 59, 59, 999_000_000, time.UTC)

// VirtualClock is the ClockKeeper of a clock that moves only in AdvanceClock.
type VirtualClock struct {
	*ClockWork
	advancer *advancer
}

// NewVirtualClock gives work.Local a clock that starts at begin, or at the end of the log if that is later. An advance is abandoned when
// stopping is closed. The announcement is logged at level.
func NewVirtualClock(
	work *ClockWork, begin time.Time, lastStampMS int64, stopping <-chan struct{}, logger *slog.Logger, level slog.Level,
) *VirtualClock {
	virtual := clock.NewVirtual(begin.UnixMilli(), lastStampMS)
	work.Local.Clock = virtual
	a := newAdvancer(virtual)
	a.clockMoved, a.idle, a.stopping = func() { work.Local.Dispatcher.ClockChanged() }, work.Idle, stopping
	a.mapReplaced = func() <-chan struct{} {
		_, replaced := work.Local.Map.Watch()
		return replaced
	}
	logger.Log(context.Background(), level, "THE CLOCK IS VIRTUAL: time stands still until it is advanced, and nothing falls due by itself",
		"clock", rfc3339(virtual.Now()), "advance", "carillon clock advance")
	if virtual.Now() > begin.UnixMilli() {
		logger.Warn("the virtual clock continues from the end of the log, because time cannot go back",
			"clock", rfc3339(virtual.Now()), "asked", rfc3339(begin.UnixMilli()))
	}
	return &VirtualClock{work, a}
}

// NowMS returns the time that jobs are scheduled by.
func (v *VirtualClock) NowMS() int64 { return v.Local.Clock.Now() }

// Notify wakes AdvanceClock so that it checks again whether the node is idle.
func (v *VirtualClock) Notify() { v.advancer.changed.Notify() }

// EntryApplied is called after all parts of the node have seen a log entry.
func (v *VirtualClock) EntryApplied() { v.advancer.applied.Add(1) }

// Relaxed reports whether a command of this node may be applied before it is synced. That holds during an advance for commands that
// fire or expand without leasing: nobody sees their result before the whole advance is durable.
func (v *VirtualClock) Relaxed(cmd *storagev1.Command) bool {
	return cmd.Expand != nil || cmd.Advance != nil && len(cmd.Advance.Demand) == 0
}

// Tune adapts the node's parts to a virtual clock. Such a clock jumps, so timers are loaded far
// ahead, nothing is delayed for batching, and timestamps do not measure how long new work has waited.
func (v *VirtualClock) Tune(d *dispatch.Config, e *expand.Config, h *replica.HostConfig) {
	d.ClockStands, d.Horizon, d.Planned = true, 24*time.Hour, v.Notify
	d.Grace, d.Tick = 1, time.Millisecond
	e.Pace, e.Settled = 0, v.Notify
	maxDelay := h.Patience
	h.Standstills = false
	h.Patience = func(cmd *storagev1.Command) time.Duration {
		if maxDelay(cmd) == 0 {
			return 0
		}
		return math.MaxInt64
	}
}

// Clock returns the current time and the next due time.
func (v *VirtualClock) Clock(ctx context.Context) (backend.ClockStatus, error) {
	status := backend.ClockStatus{NowMS: v.Local.Clock.Now(), Virtual: true}
	if at := v.Local.Dispatcher.NextByRate(); at != math.MaxInt64 {
		status.NextDueMS = at
	}
	timers, err := readShards(ctx, v.Gateway, func(r rows.Reader) int64 {
		if at, ok := query.FirstTimer(withoutEndlessWaits{r}); ok && !quarantine.Active(r) {
			return at
		}
		return math.MaxInt64
	})
	if err != nil {
		return backend.ClockStatus{}, err
	}
	for _, at := range timers {
		if at != math.MaxInt64 && (status.NextDueMS == 0 || at < status.NextDueMS) {
			status.NextDueMS = at
		}
	}
	return status, nil
}

// withoutEndlessWaits hides the timers that hold executions whose waits have no deadline. Nothing is due at their time, so a caller
// that advances to the next due time must not jump a century ahead.
type withoutEndlessWaits struct{ rows.Reader }

func (r withoutEndlessWaits) Scan(start, end []byte, fn func(key, value []byte) bool) {
	r.Reader.Scan(start, end, func(key, value []byte) bool {
		var e storagev1.Execution
		t, err := rows.DecodeTimer(key, value) // fn reports a corrupt row
		isSuspended := err == nil && t.Kind == keys.TimerRetry && e.UnmarshalVTUnsafe(value) == nil && e.Suspension != nil
		return isSuspended && e.Suspension.DeadlineMs == 0 || fn(key, value)
	})
}

// AdvanceClock moves a virtual clock towards goal. It stops early when ctx's deadline is near or after maxAdvanceDuration. The result
// says which time the clock has reached and whether the advance is complete; the caller can repeat the call to continue.
func (v *VirtualClock) AdvanceClock(ctx context.Context, goal backend.ClockGoal) (backend.ClockAdvance, error) {
	a := v.advancer
	bounded, cancel := withAdvanceDeadline(ctx)
	defer cancel()
	select {
	case a.semaphore <- struct{}{}:
		defer func() { <-a.semaphore }()
	case <-bounded.Done():
		return backend.ClockAdvance{}, &shard.Unavailable{Reason: "another call is advancing the clock", RetryAfter: time.Second}
	}
	now := a.clock.Now()
	toMS := goal.ToMS
	if toMS == 0 {
		toMS = now + goal.ByMS
	}
	if toMS < now {
		return backend.ClockAdvance{}, gateway.Refuse(result.FailedPrecondition, "to",
			"the clock is at %s and does not go back to %s", rfc3339(now), rfc3339(toMS))
	}
	if toMS > LastInstant.UnixMilli() {
		return backend.ClockAdvance{}, gateway.Refuse(result.InvalidArgument, "by",
			"the clock is at %s and cannot go beyond the year 9999", rfc3339(now))
	}
	res := backend.ClockAdvance{ToMS: toMS}
	fired, err := v.firedTotal(ctx)
	if err != nil {
		return backend.ClockAdvance{}, err
	}
	a.setGoal(toMS, fired)
	err = v.advanceToGoal(bounded)
	if err != nil && bounded.Err() == nil {
		return backend.ClockAdvance{}, err
	}
	res.Done = err == nil
	v.Gateway.Journals.WakeAll() // the sleeps of leased executions have no timers
	if err := v.persistTime(ctx); err != nil {
		return backend.ClockAdvance{}, err
	}
	if fired, err = v.firedTotal(ctx); err != nil {
		return backend.ClockAdvance{}, err
	}
	res.Fired, a.steps.reported = fired-a.steps.reported, fired
	res.Clock, err = v.Clock(ctx)
	return res, err
}

// withAdvanceDeadline returns a context that ends after maxAdvanceDuration, or early enough before ctx's deadline to send a response.
func withAdvanceDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	timeout := maxAdvanceDuration
	if deadline, ok := ctx.Deadline(); ok {
		left := time.Until(deadline)
		timeout = min(timeout, left-min(advanceMargin, left/4))
	}
	return context.WithTimeout(ctx, timeout)
}

// maxPermitRequests bounds the requests at the end of an advance, because running workers can keep permits moving.
const maxPermitRequests = 16

// advanceToGoal fires everything that is due up to the goal, gives waiting claims what their limits allow, and then removes the rows
// whose retention has expired.
func (v *VirtualClock) advanceToGoal(ctx context.Context) error {
	for requests := 0; requests == 0 || requests <= maxPermitRequests && v.MayUnthrottle(ctx); requests++ {
		if err := v.advancer.advance(ctx); err != nil {
			return err
		}
	}
	v.Figures.Count(ctx)
	v.Tombstones.RemoveExpired(ctx)
	if err := v.Housekeeper.RemoveExpired(ctx); err != nil {
		return err
	}
	return ctx.Err()
}

// persistTime writes the current time to the log and waits until it is durable. That also makes all earlier relaxed commands
// durable, because the shards share the store's write-ahead log and a sync covers everything written before it.
func (v *VirtualClock) persistTime(ctx context.Context) error {
	_, err := shard.WithMap(v.Gateway, func(m *shard.Map) (result.Result, error) {
		return v.Gateway.Do(ctx, m.Shards()[0], &storagev1.Command{Advance: &storagev1.Advance{Limit: 1}})
	})
	return err
}

// firedTotal returns the number of occurrences that have become executions, over all shards.
func (v *VirtualClock) firedTotal(ctx context.Context) (total uint64, err error) {
	totals, err := readShards(ctx, v.Gateway, func(r rows.Reader) uint64 { return rows.ReadMeta(r).GetFiredTotal() })
	for _, fired := range totals {
		total += fired
	}
	return total, err
}

// readShards returns what read finds in each shard of one map. Stale reads are enough, because this node has the only replicas.
func readShards[T any](ctx context.Context, shards shard.Source, read func(rows.Reader) T) ([]T, error) {
	return shard.WithMap(shards, func(m *shard.Map) ([]T, error) {
		return shard.Gather(ctx, m.Shards(), 1, shard.Reading(shards, true, func(_ uint32, r rows.Reader) (T, error) { return read(r), nil }))
	})
}

func rfc3339(ms int64) string {
	return time.UnixMilli(ms).UTC().Format("2006-01-02T15:04:05.999Z07:00")
}
