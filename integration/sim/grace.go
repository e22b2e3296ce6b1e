package sim

import "github.com/carillon-scheduler/carillon/fsm/bound"

// leaderStarted records a new leadership. It restarts the duration of each lease. One that was overdue already is postponed by the time
// since the previous entry, during which its worker may have been unable to call.
func (in *entry) leaderStarted() {
	in.s.since = in.stampMS
	outageMS := max(in.stampMS-in.s.clockMS, 0)
	for _, l := range in.s.leases {
		if in.wasOverdue(l, in.s.clockMS) {
			l.graceStartMS = min(l.graceStartMS+outageMS, in.stampMS)
		} else {
			l.graceStartMS = in.stampMS
		}
	}
}

// wasOverdue reports whether a lease may have been in its grace period at the given time.
func (in *entry) wasOverdue(l *lease, atMS int64) bool {
	return in.level >= bound.BaseLevel && l.deadline <= atMS
}

// beganMS returns the latest time at which the stall can have begun.
func (s standstill) beganMS() int64 { return s.resumedMS - (s.untilMS - s.resumedMS) }
