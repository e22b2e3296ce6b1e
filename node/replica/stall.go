package replica

import (
	"slices"
	"time"
)

// A node that stalls (the process is frozen, or the machine is paused or asleep) receives no worker heartbeats, and
// may still be the leader when it resumes. To keep a stall from expiring leases, the node's entries carry the time at
// which it resumed, for a period as long as the stall. A lease that expires after that period has had that much time
// for a heartbeat. The period is no longer than that, or repeated short stalls would keep a dead worker's long lease
// alive forever.

const (
	// awakeEvery is the longest interval at which a running loop samples the clock.
	awakeEvery = 500 * time.Millisecond
	// minStallMS is the shortest gap between two samples that counts as a stall.
	minStallMS = 1000
)

// Awake passes the current time to stall detection. Call it before each turn and at least twice a second, or never. It
// returns the length in milliseconds of a stall that has just ended, or 0 if there was none.
func (c *Core) Awake(nowMS int64) (stalledMS int64) { return c.stalls.sample(nowMS) }

// stallDetector detects that the loop has stalled. The zero value is ready to use.
type stallDetector struct {
	// awakeMS is the time of the last sample, or 0 if there was none.
	awakeMS int64
	// active are the stalls that entries still report, oldest first. Each expires later than the one after it.
	active []stall
}

// stall is a stall that ended at resumedMS. Entries report it until untilMS.
type stall struct{ resumedMS, untilMS int64 }

// sample implements Core.Awake.
func (s *stallDetector) sample(nowMS int64) (stalledMS int64) {
	if s.awakeMS != 0 && nowMS-s.awakeMS >= minStallMS {
		stalledMS = nowMS - s.awakeMS
		s.forget(nowMS + stalledMS)
		s.active = append(s.active, stall{nowMS, nowMS + stalledMS})
	}
	s.awakeMS = nowMS
	s.forget(nowMS)
	return stalledMS
}

// forget drops the stalls that expire at or before atMS.
func (s *stallDetector) forget(atMS int64) {
	s.active = slices.DeleteFunc(s.active, func(one stall) bool { return one.untilMS <= atMS })
}

// resumedMS returns the value for Entry.resumed_ms as of the last sample.
func (s *stallDetector) resumedMS() int64 {
	if len(s.active) == 0 {
		return 0
	}
	return s.active[len(s.active)-1].resumedMS
}
