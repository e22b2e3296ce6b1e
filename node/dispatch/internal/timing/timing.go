// Package timing is the table of the dispatcher's fixed durations. Those that a caller can set are in dispatch.Config.
package timing

import (
	"time"

	"github.com/carillon-scheduler/carillon/fsm/permits"
)

// Due jobs.
const (
	// PollMemory is how long after its last poll a queue is assumed to have workers.
	PollMemory = time.Second
	// CongestionMemory is the longest that a queue stays congested after its last lease.
	CongestionMemory = 500 * time.Millisecond
	// Overdue is the wait from which the jobs in the due set are a backlog. The leader then records that in the shard at this interval.
	Overdue = time.Second
)

// Rounds.
const (
	// RefusedBackoff is the pause after a rejected round.
	RefusedBackoff = 20 * time.Millisecond
	// EarlyBackoff is the pause after a round whose entry was stamped before its timers were due.
	EarlyBackoff = 2 * time.Millisecond
	// GuardRecheck is how often the planner checks whether the clock guard still suspends firing.
	GuardRecheck = 20 * time.Millisecond
	// LongSleep is the sleep above which the planner wakes slightly early, so that clock slewing does not make a timer late.
	LongSleep = 100 * time.Millisecond
	// ReaderMemory is how long after a linearizable read a caller is assumed to be waiting for a result from the shard. A caller who
	// is waiting reads at least every 250 ms; see package eventlog.
	ReaderMemory = 300 * time.Millisecond
	// MaxSleep bounds a sleep until a time on the host's clock.
	MaxSleep = time.Hour
)

// The ready index.
const (
	// OlderMS is how much older another shard's next execution must be to end a run of picks.
	OlderMS = 50
	// FarOlderMS is how much older a busy shard's next execution must be for the planner to wait for that shard.
	FarOlderMS = 200
	// BusyShardWait bounds that wait, so that a shard without a quorum does not block the others.
	BusyShardWait = 100 * time.Millisecond
	// RetireEvery is the minimum interval between searches for entries that use memory but make no progress.
	RetireEvery = time.Second
	// StartPeriod is the resolution of the count of recent starts.
	StartPeriod = 10 * time.Second
)

// Limits.
const (
	// The interval between permit exchanges doubles while they move nothing. The coordinator remembers a request for much longer.
	MinExchangeInterval = 20 * time.Millisecond
	MaxExchangeInterval = 160 * time.Millisecond
	// UnattendedFor is how long a throttled queue without workers requests permits. It must exceed MaxExchangeInterval.
	UnattendedFor = 200 * time.Millisecond
	// RemindEveryMS is the interval at which all nodes repeat that request together, in case it was lost.
	RemindEveryMS = 10_000
	// AtLimitMS is how long a key or tenant counts as being at its limit after it was last throttled.
	AtLimitMS = 1000
	// TimeSliceMS is how long the coordinator lets a shard keep a grant.
	TimeSliceMS = permits.SliceMS
	// UnsteeredMS is how long a tenant's rate rotates among all its shards after its next priority has left the rate unused.
	UnsteeredMS = 10 * TimeSliceMS
	// MaxReserveMS is the longest reservation in a bucket that holds only one token, and so accrues nothing meanwhile.
	MaxReserveMS = TimeSliceMS
	// BusyMemory is how long after its last poll a queue is eligible for reservations. Workers that are fully busy do not poll.
	BusyMemory = time.Hour
)

// Other nodes.
const (
	// HintEvery is the minimum interval between hints about one queue.
	HintEvery = 5 * time.Millisecond
	// HintAgain is the interval at which a hint is repeated, in case it or the resulting poll was lost.
	HintAgain = 200 * time.Millisecond
)

// Alarm passes the time to the decisions of a plan, and collects how long the planner may sleep afterwards.
type Alarm struct {
	Now   time.Time
	Sleep time.Duration
}

// WakeAfter makes the planner run again after at most d.
func (a *Alarm) WakeAfter(d time.Duration) { a.Sleep = min(a.Sleep, max(d, 0)) }

// WaitsUntil reports whether t is in the future, and if so makes the planner run again by then.
func (a *Alarm) WaitsUntil(t time.Time) bool {
	if !t.After(a.Now) {
		return false
	}
	a.WakeAfter(t.Sub(a.Now))
	return true
}
