package replica

import (
	"context"
	"math"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// pressureInterval is how often an engine that is written to is asked how it keeps up.
	pressureInterval = 250 * time.Millisecond
	// pressedBytes is how much new work is taken in between two answers under the slightest pressure: about what the machine
	// of docs/performance.md takes in at its best.
	pressedBytes = 4 << 20
	// maxOverdraft bounds what is remembered of room that was overdrawn, and so for how long new work may wait for it.
	maxOverdraft = 2 << 20
	// reserveBytes of each room are there for urgent work even if others have overdrawn it: some 300 small jobs.
	reserveBytes = 64 << 10
)

// SetRoom says how many bytes of new work may be taken in until it is said again; math.MaxInt: any. What has waited for too long is
// refused as ever, see Config.Patience. While there is any room each shard takes a command of any size: what that overdraws comes off the next.
// Urgent work does not wait for that, nor for the less urgent, as far as the reserve goes.
func (c *Core) SetRoom(bytes int) {
	c.reserve = 0
	if bytes < math.MaxInt {
		c.reserve = min(bytes, reserveBytes)
		bytes += min(max(c.freshRoom, -maxOverdraft), 0)
	}
	c.freshRoom = bytes
	for _, r := range c.all {
		if len(r.queue.fresh.waiting) > 0 {
			c.touch(r)
		}
	}
}

// takeReserve says whether new work is urgent and has room in the reserve; then it goes with accepted work. It passes none that
// is as urgent, so that the chunks of a batch stay in their order.
func (c *Core) takeReserve(r *replica, p Proposal, patience time.Duration) bool {
	if c.cfg.UrgentPatience == 0 || patience < c.cfg.UrgentPatience {
		return false
	}
	bytes := roomOf([]Proposal{p})
	if bytes > c.reserve || r.queue.fresh.hasAsUrgent(patience) {
		return false
	}
	c.reserve -= bytes
	c.freshRoom -= bytes
	return true
}

// roomOf is how much room new work takes.
func roomOf(fresh []Proposal) (bytes int) {
	for _, p := range fresh {
		bytes += max(len(p.Encoded), len(p.Command.GetCreateJobs().GetItems())*fsm.LeastJobBytes)
	}
	return bytes
}

// roomUnder is the room under an engine's pressure, in percent: one that does not keep up would soon hold back everything, and with it
// the loop.
func roomUnder(percent int) int {
	if percent <= 0 {
		return math.MaxInt
	}
	return pressedBytes * max(0, 100-percent) / 100
}

// watchPressure asks how the engine and the node keep up: after turns that have written something, so that an idle store is left
// alone, and for as long as they do not.
func (h *Host) watchPressure(ctx context.Context, engine store.Engine) error {
	asked, worked := time.Now(), h.worked.Load()
	for room := math.MaxInt; ; {
		if room == math.MaxInt {
			select {
			case <-ctx.Done():
				return nil
			case <-h.turned:
			}
		}
		bytes := roomUnder(engine.Metrics().Pressure)
		if h.cfg.Room != nil {
			now, total := time.Now(), h.worked.Load()
			bytes = min(bytes, h.cfg.Room(float64(total-worked)/float64(max(now.Sub(asked), 1))))
			asked, worked = now, total
		}
		h.mail.call(func(c *Core) { c.SetRoom(bytes) })
		room = bytes
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pressureInterval):
		}
	}
}
