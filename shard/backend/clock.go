package backend

import "context"

// Timekeeper is the clock that jobs are scheduled by.
type Timekeeper interface {
	// NowMS returns the node's monotonic time, in milliseconds since 1970.
	NowMS() int64
	// Clock returns the time and whether the clock is virtual.
	Clock(ctx context.Context) (ClockStatus, error)
	// AdvanceClock moves a virtual clock forward. Shortly before ctx's deadline it returns how far it has come, without an error.
	AdvanceClock(ctx context.Context, goal ClockGoal) (ClockAdvance, error)
}

// ClockStatus describes the clock that jobs are scheduled by.
type ClockStatus struct {
	NowMS int64
	// Virtual reports that the clock moves only when it is advanced. NextDueMS is then the next due time, or 0 if there is
	// none.
	Virtual   bool
	NextDueMS int64
}

// ClockGoal is the target of AdvanceClock: the time ToMS or, if that is 0, the current time plus ByMS.
type ClockGoal struct {
	ToMS, ByMS int64
}

// ClockAdvance is the progress of AdvanceClock.
type ClockAdvance struct {
	Clock ClockStatus
	// ToMS is the target time. Done reports that everything due by then has fired.
	ToMS int64
	Done bool
	// Fired counts the occurrences that became executions during the call.
	Fired uint64
}

// Clock is the read-only part of Timekeeper.
type Clock interface {
	NowMS() int64
}
