package replica

import "time"

// A node that stands still (frozen, its machine paused or asleep) hears no heartbeats, and may go on as the leader that it was. So that this
// ends no lease, its entries say when it went on, for as long again as it stood still: a lease that ends later has had that time for a
// heartbeat. Not for longer, or short standstills would keep a dead worker's long lease alive for ever.

const (
	// awakeEvery is how often the loop looks at the clock at least.
	awakeEvery = 500 * time.Millisecond
	// standstillMS is the least time between two looks that is taken for a standstill.
	standstillMS = 1000
)

// standstill finds out that the loop has stood still. The zero value is ready to use.
type standstill struct {
	// awakeMS is the last look; 0: there was none.
	awakeMS int64
	// resumedMS is the end of the last standstill, of which entries tell until untilMS.
	resumedMS, untilMS int64
}

// Awake tells the time at least each awakeEvery, and before each turn. It returns for how many milliseconds the Core has stood still until
// now; 0: it has not. A Core that is never told takes no time for a standstill.
func (c *Core) Awake(nowMS int64) (stoodMS int64) {
	s := &c.standstill
	if s.awakeMS != 0 && nowMS-s.awakeMS >= standstillMS {
		stoodMS = nowMS - s.awakeMS
		s.resumedMS, s.untilMS = nowMS, max(s.untilMS, nowMS+stoodMS)
	}
	s.awakeMS = nowMS
	return stoodMS
}

// resumedAt is Entry.resumed_ms of an entry with the stamp.
func (s *standstill) resumedAt(stampMS int64) int64 {
	if stampMS >= s.untilMS {
		return 0
	}
	return s.resumedMS
}
