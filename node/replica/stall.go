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
// fault of the followers' disks, counts as a stall of its shard. Slow writes can follow each other without a
// pause, so they count only for a limited time; see slowWrites.

const (
	// awakeEvery is the longest interval at which a running loop samples the clock.
	awakeEvery = 500 * time.Millisecond
	// minStallMS is the shortest gap between two samples, or wait for a write, that counts as a stall.
	minStallMS = 1000
	// A series of slow writes counts for maxSeriesMS, and ends after seriesGapMS without one.
	maxSeriesMS = 10 * 60_000
	seriesGapMS = 2 * 60_000
)

// Awake passes the current time to stall detection. Call it before each turn and at least twice a second, or never. It
// returns the length in milliseconds of a stall that has just ended, or 0 if there was none.
func (c *Core) Awake(nowMS int64) (stalledMS int64) { return c.proposer.stalls.sample(nowMS) }

// noteSlowWrites records the pending sync and commits as stalls that have lasted until nowMS.
func (pr *proposer) noteSlowWrites(nowMS int64, syncAge time.Duration) {
	pr.stalls.record(nowMS, pr.stalls.syncs.counted(nowMS, syncAge.Milliseconds()))
	for _, r := range pr.replicas.all {
		if r.lead == nil {
			continue
		}
		var pendingMS int64
		if r.inflight != nil {
			pendingMS = nowMS - r.inflight.entry.StampMs
		}
		r.lead.stalls.record(nowMS, r.lead.commits.counted(nowMS, pendingMS))
	}
}

// slowWrites is the current series of slow writes. When that has lasted for maxSeriesMS, it is the disk's usual speed,
// and leases must be able to expire again. A wait of twice the length is unusual, and begins a new series. That cannot
// go on forever, because a node exits if a sync takes too long.
type slowWrites struct{ firstMS, lastMS, firstWaitMS int64 }

// counted notes a write that has been pending for waitedMS. It returns that time if it extends leases, and otherwise 0.
func (w *slowWrites) counted(nowMS, waitedMS int64) int64 {
	if waitedMS < minStallMS {
		return 0
	}
	if nowMS-w.lastMS >= seriesGapMS || waitedMS >= 2*w.firstWaitMS {
		w.firstMS, w.firstWaitMS = nowMS, waitedMS
	}
	if w.lastMS = nowMS; nowMS-w.firstMS >= maxSeriesMS {
		return 0
	}
	return waitedMS
}

// stallDetector detects that the loop has stalled. The zero value is ready to use.
type stallDetector struct {
	// awakeMS is the time of the last sample, or 0 if there was none.
	awakeMS int64
	syncs   slowWrites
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
