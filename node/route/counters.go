package route

import "sync/atomic"

// Counters holds cumulative statistics.
type Counters struct {
	// Calls counts calls to other nodes, and CallsFailed those that got no response.
	Calls, CallsFailed uint64
	// Commands counts commands sent to other nodes.
	Commands uint64
	// Polls counts polls of other leaders, and Leases the leases that they returned.
	Polls, Leases uint64
	// Hints counts received hints, one for each queue named.
	Hints uint64
	// ReleasesDropped counts leases that could not be released and were left to expire.
	ReleasesDropped uint64
}

// counters is shared by a Router and its Poller.
type counters struct {
	calls, callsFailed, commands, polls, leases, hints, releasesDropped atomic.Uint64
}

// Counters returns the statistics of the router and of the poller that uses it.
func (r *Router) Counters() Counters {
	c := &r.counters
	return Counters{
		Calls: c.calls.Load(), CallsFailed: c.callsFailed.Load(),
		Commands: c.commands.Load(),
		Polls:    c.polls.Load(), Leases: c.leases.Load(), Hints: c.hints.Load(), ReleasesDropped: c.releasesDropped.Load(),
	}
}
