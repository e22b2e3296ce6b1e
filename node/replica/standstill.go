package replica

import (
	"slices"
	"time"
)

// A node that stands still (frozen, its machine paused or asleep) hears no heartbeats, and may go on as the leader that it was. So that this
// ends no lease, its entries say when it went on, for as long again as it stood still: a lease that ends later has had that time for a
// heartbeat. Not for longer, or short standstills would keep a dead worker's long lease alive for ever.

const (
	// awakeEvery is how often the loop looks at the clock at least.
	awakeEvery = 500 * time.Millisecond
	// standstillMS is the least time between two looks that is taken for a standstill.
	standstillMS = 1000
)

// Awake is to be told the time twice a second at least, and before each turn, or never. It returns for how many milliseconds the node has
// stood still until now; 0: it has not.
func (c *Core) Awake(nowMS int64) (stoodMS int64) { return c.standstills.look(nowMS) }

// standstills finds out that the loop has stood still. The zero value is ready to use.
type standstills struct {
	// awakeMS is the last look; 0: there was none.
	awakeMS int64
	// told are those that entries tell of, the latest last. Each is told of for longer than the next.
	told []standstill
}

// standstill has ended at resumedMS, and entries tell of it until untilMS.
type standstill struct{ resumedMS, untilMS int64 }

// look is Core.Awake.
func (s *standstills) look(nowMS int64) (stoodMS int64) {
	if s.awakeMS != 0 && nowMS-s.awakeMS >= standstillMS {
		stoodMS = nowMS - s.awakeMS
		s.forget(nowMS + stoodMS)
		s.told = append(s.told, standstill{nowMS, nowMS + stoodMS})
	}
	s.awakeMS = nowMS
	s.forget(nowMS)
	return stoodMS
}

// forget drops those that are not told of after an instant.
func (s *standstills) forget(atMS int64) {
	s.told = slices.DeleteFunc(s.told, func(one standstill) bool { return one.untilMS <= atMS })
}

// resumedMS is Entry.resumed_ms as of the last look.
func (s *standstills) resumedMS() int64 {
	if len(s.told) == 0 {
		return 0
	}
	return s.told[len(s.told)-1].resumedMS
}
