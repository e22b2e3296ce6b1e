// Package timing is the table of the dispatcher's fixed durations. Those that a caller can set are in dispatch.Config.
package timing

import "time"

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
)
