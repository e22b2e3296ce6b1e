package admin

import (
	"context"
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/clock"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	"github.com/carillon-scheduler/carillon/node/expand"
	"github.com/carillon-scheduler/carillon/node/internal/gateway"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/replica"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// The clock files serve the clock API, and advance the virtual clock of a development server. An advance moves from one due time to the
// next, and waits at each until the node is idle. A ClockKeeper is safe for concurrent use; advances run one at a time.

// ClockKeeper serves the clock API, and adapts the node to its kind of clock. SystemClock and VirtualClock implement it.
type ClockKeeper interface {
	backend.Timekeeper
	// Notify is called when the node may have become idle.
	Notify()
	// EntryApplied is called after all parts of the node have seen a log entry.
	EntryApplied()
	// Relaxed reports whether a command of this node may be applied before it is synced.
	Relaxed(*storagev1.Command) bool
	// Tune adjusts the configuration of the parts that depend on the passing of time.
	Tune(*dispatch.Config, *expand.Config, *replica.HostConfig)
}

// SystemClock is the ClockKeeper of the machine's clock, which moves by itself.
type SystemClock struct{ Guard *clock.Guard }

func (SystemClock) Notify()                                                    {}
func (SystemClock) EntryApplied()                                              {}
func (SystemClock) Relaxed(*storagev1.Command) bool                            { return false }
func (SystemClock) Tune(*dispatch.Config, *expand.Config, *replica.HostConfig) {}
func (s SystemClock) NowMS() int64                                             { return s.Guard.Now() }

func (s SystemClock) Clock(context.Context) (backend.ClockStatus, error) {
	return backend.ClockStatus{NowMS: s.NowMS()}, nil
}

func (SystemClock) AdvanceClock(context.Context, backend.ClockGoal) (backend.ClockAdvance, error) {
	return backend.ClockAdvance{}, gateway.Refuse(result.FailedPrecondition, "",
		"this server uses the system clock; only a server started with --virtual-clock can be advanced")
}

// ClockWork is the parts of a node that act as time passes. Package node sets its fields before any goroutine uses it.
type ClockWork struct {
	// Local has the shards and the dispatcher.
	Local *hosted.Shards
	// Gateway reads and changes the shards, and waits for the children of a split.
	Gateway *gateway.Gateway
	// Expander and Tasks must be idle before a virtual clock takes its next step.
	Expander, Tasks interface{ Idle() bool }
	// Figures counts the events of an advance before retention removes them.
	Figures interface{ Count(context.Context) }
	// Housekeeper applies retention at the end of an advance.
	Housekeeper interface{ RemoveExpired(context.Context) error }
	// Tombstones does the same for deleted settings.
	Tombstones interface{ RemoveExpired(context.Context) }
	// Permits requests permits for throttled executions once. It returns nil if no execution is throttled.
	Permits interface {
		Ask(context.Context) *shares.Asking
	}
}

// MayUnthrottle requests permits, and reports whether executions that a limit was holding back may now be leased.
func (w *ClockWork) MayUnthrottle(ctx context.Context) bool {
	exchange := w.Permits.Ask(ctx)
	return exchange != nil && exchange.Moved() || w.Local.Dispatcher.MayOfferMore()
}

// Idle reports whether everything due has fired and the dispatcher, the cron expander and the tasks have no work left. If so, nextMS
// is a lower bound on the next due time, or math.MaxInt64 if nothing is scheduled.
func (w *ClockWork) Idle() (nextMS int64, idle bool, err error) {
	nextMS, unknown, idle := w.Local.Dispatcher.Quiet(w.Local.Map.Shards())
	if !idle || !w.Expander.Idle() || !w.Tasks.Idle() {
		return 0, false, nil
	}
	for _, shard := range unknown {
		at, ok, err := w.Local.FirstTimer(shard)
		if err != nil {
			return 0, false, fmt.Errorf("read first timer of shard %d: %w", shard, err)
		}
		if ok {
			nextMS = min(nextMS, at)
		}
	}
	return nextMS, true, nil
}
