// Package timecontrol serves the clock API, and advances the virtual clock of a development server. An advance moves from one due
// time to the next, and waits at each until the node is idle. A Keeper is safe for concurrent use; advances run one at a time.
package timecontrol

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/backend"
	"github.com/carillon-scheduler/carillon/internal/shard"
	"github.com/carillon-scheduler/carillon/node/clock"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/expand"
	"github.com/carillon-scheduler/carillon/node/internal/gateway"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/route"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// LastInstant is the latest time that a virtual clock can show.
var LastInstant = time.Date(9999, time.December, 31, 23, 59, 59, 999_000_000, time.UTC)

// Keeper implements backend.Timekeeper. Package node sets its fields before any goroutine uses it.
type Keeper struct {
	// Local has the shards, the dispatcher and the clock.
	Local *hosted.Shards
	// Expander and Tasks must be idle before a virtual clock takes its next step.
	Expander interface{ Idle() bool }
	Tasks    interface{ Idle() bool }
	// Housekeeper applies retention at the end of an advance.
	Housekeeper interface{ RemoveExpired(context.Context) error }

	// advancer exists only for a virtual clock.
	advancer *advancer
}

// UseVirtualClock gives the node a clock that starts at begin, or at the end of the log if that is later, and only moves in
// AdvanceClock. An advance is abandoned when stopping is closed. The announcement is logged at level.
func (k *Keeper) UseVirtualClock(begin time.Time, lastStampMS int64, stopping <-chan struct{}, logger *slog.Logger, level slog.Level) {
	virtual := clock.NewVirtual(begin.UnixMilli(), lastStampMS)
	k.Local.Clock, k.advancer = virtual, newAdvancer(virtual)
	k.advancer.clockMoved = func() { k.Local.Dispatcher.ClockChanged() }
	k.advancer.idle, k.advancer.stopping = k.Idle, stopping
	logger.Log(context.Background(), level, "THE CLOCK IS VIRTUAL: time stands still until it is advanced, and nothing falls due by itself",
		"clock", rfc3339(virtual.Now()), "advance", "carillon clock advance")
	if virtual.Now() > begin.UnixMilli() {
		logger.Warn("the virtual clock continues from the end of the log, because time cannot go back",
			"clock", rfc3339(virtual.Now()), "asked", rfc3339(begin.UnixMilli()))
	}
}

// Virtual reports whether the clock is virtual.
func (k *Keeper) Virtual() bool { return k.advancer != nil }

// NowMS returns the time that jobs are scheduled by.
func (k *Keeper) NowMS() int64 { return k.Local.Clock.Now() }

// Notify wakes AdvanceClock so that it checks again whether the node is idle.
func (k *Keeper) Notify() {
	if k.Virtual() {
		k.advancer.changed.Notify()
	}
}

// EntryApplied is called after all parts of the node have seen a log entry.
func (k *Keeper) EntryApplied() {
	if k.Virtual() {
		k.advancer.applied.Add(1)
	}
}

// Relaxed reports whether a command of this node may be applied before it is synced. That holds during an advance for commands that
// fire or expand without leasing: nobody sees their result before the whole advance is durable.
func (k *Keeper) Relaxed(cmd *storagev1.Command) bool {
	return k.Virtual() && (cmd.Expand != nil || cmd.Advance != nil && len(cmd.Advance.Demand) == 0)
}

// Tune adapts the node's parts to a virtual clock, and does nothing for a real one. Such a clock jumps, so timers are loaded far
// ahead, nothing is delayed for batching, and timestamps do not measure how long new work has waited.
func (k *Keeper) Tune(d *dispatch.Config, e *expand.Config, h *replica.HostConfig) {
	if !k.Virtual() {
		return
	}
	d.ClockStands, d.Horizon, d.Planned = true, 24*time.Hour, k.Notify
	d.Grace, d.Quantum, d.Tick, d.RoundsPerSecond = 1, 1, time.Millisecond, 1_000_000
	e.Pace, e.Settled = 0, k.Notify
	maxDelay := h.Patience
	h.Standstills = false
	h.Patience = func(cmd *storagev1.Command) time.Duration {
		if maxDelay(cmd) == 0 {
			return 0
		}
		return math.MaxInt64
	}
}

// Idle reports whether everything due has fired and the dispatcher, the cron expander and the tasks have no work left. If so, nextMS
// is a lower bound on the next due time, or math.MaxInt64 if nothing is scheduled.
func (k *Keeper) Idle() (nextMS int64, idle bool, err error) {
	nextMS, unknown, idle := k.Local.Dispatcher.Quiet(k.Local.Map.Shards())
	if !idle || !k.Expander.Idle() || !k.Tasks.Idle() {
		return 0, false, nil
	}
	for _, shard := range unknown {
		at, ok, err := k.Local.FirstTimer(shard)
		if err != nil {
			return 0, false, fmt.Errorf("read first timer of shard %d: %w", shard, err)
		}
		if ok {
			nextMS = min(nextMS, at)
		}
	}
	return nextMS, true, nil
}

// Clock returns the current time. For a virtual clock it also returns the next due time.
func (k *Keeper) Clock(ctx context.Context) (backend.ClockStatus, error) {
	status := backend.ClockStatus{NowMS: k.Local.Clock.Now(), Virtual: k.advancer != nil}
	if k.advancer == nil {
		return status, nil
	}
	if at := k.Local.Dispatcher.NextByRate(); at != math.MaxInt64 {
		status.NextDueMS = at
	}
	for _, shard := range k.Local.Map.Shards() {
		at, ok, err := k.Local.FirstTimer(shard)
		if err != nil {
			return backend.ClockStatus{}, err
		}
		if ok && (status.NextDueMS == 0 || at < status.NextDueMS) {
			status.NextDueMS = at
		}
	}
	return status, nil
}

// AdvanceClock moves a virtual clock towards goal. It stops early when ctx's deadline is near or after maxAdvanceDuration. The result
// says which time the clock has reached and whether the advance is complete; the caller can repeat the call to continue.
func (k *Keeper) AdvanceClock(ctx context.Context, goal backend.ClockGoal) (backend.ClockAdvance, error) {
	a := k.advancer
	if a == nil {
		return backend.ClockAdvance{}, gateway.Refuse(fsm.FailedPrecondition, "",
			"this server uses the system clock; only a server started with --virtual-clock can be advanced")
	}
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
		return backend.ClockAdvance{}, gateway.Refuse(fsm.FailedPrecondition, "to",
			"the clock is at %s and does not go back to %s", rfc3339(now), rfc3339(toMS))
	}
	if toMS > LastInstant.UnixMilli() {
		return backend.ClockAdvance{}, gateway.Refuse(fsm.InvalidArgument, "by",
			"the clock is at %s and cannot go beyond the year 9999", rfc3339(now))
	}
	res := backend.ClockAdvance{ToMS: toMS}
	fired, err := k.firedTotal()
	if err != nil {
		return backend.ClockAdvance{}, err
	}
	a.setGoal(toMS, fired)
	err = k.advanceToGoal(bounded)
	if err != nil && bounded.Err() == nil {
		return backend.ClockAdvance{}, err
	}
	res.Done = err == nil
	if err := k.persistTime(ctx); err != nil {
		return backend.ClockAdvance{}, err
	}
	if fired, err = k.firedTotal(); err != nil {
		return backend.ClockAdvance{}, err
	}
	res.Fired, a.steps.reported = fired-a.steps.reported, fired
	res.Clock, err = k.Clock(ctx)
	return res, err
}

// withAdvanceDeadline returns a context that ends after maxAdvanceDuration, or early enough before ctx's deadline to send a response.
func withAdvanceDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	until := time.Now().Add(maxAdvanceDuration)
	if deadline, ok := ctx.Deadline(); ok {
		until = earlier(until, deadline.Add(-min(advanceMargin, time.Until(deadline)/4)))
	}
	return context.WithDeadline(ctx, until)
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// advanceToGoal fires everything that is due up to the goal, and then removes the rows whose retention has expired.
func (k *Keeper) advanceToGoal(ctx context.Context) error {
	if err := k.advancer.advance(ctx); err != nil {
		return err
	}
	if err := k.Housekeeper.RemoveExpired(ctx); err != nil {
		return err
	}
	return ctx.Err()
}

// persistTime writes the current time to the log and waits until it is durable. That also makes all earlier relaxed commands
// durable, because the shards share the store's write-ahead log and a sync covers everything written before it.
func (k *Keeper) persistTime(ctx context.Context) error {
	_, err := k.Local.Host.Do(ctx, k.Local.Map.Shards()[0], &storagev1.Command{Advance: &storagev1.Advance{Limit: 1}})
	return route.APIError(err)
}

// firedTotal returns the number of occurrences that have become executions, over all shards.
func (k *Keeper) firedTotal() (total uint64, err error) {
	metas, err := k.metas()
	for _, meta := range metas {
		total += meta.GetFiredTotal()
	}
	return total, err
}

// metas reads the metadata row of each shard.
func (k *Keeper) metas() (list []*storagev1.Meta, err error) {
	for _, shard := range k.Local.Map.Shards() {
		r := store.NewReader(k.Local.Engine, shard)
		list = append(list, fsm.ReadMeta(r))
		if err := r.Err(); err != nil {
			return nil, err
		}
	}
	return list, nil
}

func rfc3339(ms int64) string {
	return time.UnixMilli(ms).UTC().Format("2006-01-02T15:04:05.999Z07:00")
}
