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
//
// A stalled disk has the same effect while the loop keeps running: heartbeats wait, and a lease reaches its worker long
// after its entry was stamped. A slow sync therefore counts as a stall of the store. A slow commit, which may be the
// fault of the followers' disks, counts as a stall of its shard.

const (
	// awakeEvery is the longest interval at which a running loop samples the clock.
	awakeEvery = 500 * time.Millisecond
	// minStallMS is the shortest gap between two samples, or wait for a write, that counts as a stall.
	minStallMS = 1000
)

// Awake passes the current time to stall detection. Call it before each turn and at least twice a second, or never. It
// returns the length in milliseconds of a stall that has just ended, or 0 if there was none.
func (c *Core) Awake(nowMS int64) (stalledMS int64) { return c.stalls.sample(nowMS) }

// noteSlowWrites records the pending sync and commits as stalls that have lasted until nowMS.
func (c *Core) noteSlowWrites(nowMS int64, syncAge time.Duration) {
	c.stalls.record(nowMS, syncAge.Milliseconds())
	for _, r := range c.all {
		if r.lead == nil {
			continue
		}
		var pendingMS int64
		if r.inflight != nil {
			pendingMS = nowMS - r.inflight.entry.StampMs
		}
		r.lead.stalls.record(nowMS, pendingMS)
	}
}

// stallDetector detects that the loop has stalled. The zero value is ready to use.
type stallDetector struct {
	// awakeMS is the time of the last sample, or 0 if there was none.
	awakeMS int64
	recentStalls
}

// recentStalls are the stalls that entries still report, oldest first. Each expires later than the one after it.
type recentStalls struct{ active []stall }

// stall is a stall that ended at resumedMS. Entries report it until untilMS.
type stall struct{ resumedMS, untilMS int64 }

// sample implements Core.Awake.
func (s *stallDetector) sample(nowMS int64) (stalledMS int64) {
	if s.awakeMS != 0 && nowMS-s.awakeMS >= minStallMS {
		stalledMS = nowMS - s.awakeMS
	}
	s.awakeMS = nowMS
	s.record(nowMS, stalledMS)
	return stalledMS
}

// record adds a wait that has lasted until nowMS if it counts as a stall, and drops the expired stalls.
func (s *recentStalls) record(nowMS, waitedMS int64) {
	if waitedMS >= minStallMS {
		s.forget(nowMS + waitedMS)
		s.active = append(s.active, stall{nowMS, nowMS + waitedMS})
	}
	s.forget(nowMS)
}

// forget drops the stalls that expire at or before atMS.
func (s *recentStalls) forget(atMS int64) {
	s.active = slices.DeleteFunc(s.active, func(one stall) bool { return one.untilMS <= atMS })
}

// resumedMS returns the value for Entry.resumed_ms as of the last sample.
func (s *recentStalls) resumedMS() int64 {
	if len(s.active) == 0 {
		return 0
	}
	return s.active[len(s.active)-1].resumedMS
}
