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
	// reserveBytes bounds what each room has for urgent work even if others have overdrawn it: some 300 small jobs.
	reserveBytes = 64 << 10
)

// SetRoom says how many bytes of new work may be taken in until it is said again; math.MaxInt: any. What has waited for too long is
// refused as ever, see Config.Patience. While there is any room each shard takes a command of any size: what that overdraws comes off the next.
// Half of each room, up to reserveBytes, is a reserve: as far as that goes, urgent work waits neither for an overdraft nor for the less
// urgent, but goes with accepted work. The reserve is overdrawn in the same way.
func (c *Core) SetRoom(bytes int) {
	if bytes == math.MaxInt {
		c.freshRoom, c.reserve = bytes, 0
	} else {
		c.freshRoom, c.reserve = bytes-overdraft(c.freshRoom), min(bytes/2, reserveBytes)-overdraft(c.reserve)
	}
	c.reserveFirst++
	for i := range c.all {
		if r := c.all[(c.reserveFirst+i)%len(c.all)]; len(r.queue.fresh.waiting) > 0 {
			c.advanceUrgent(r)
			c.touch(r)
		}
	}
}

// overdraft is what is remembered of a room of which so much is left.
func overdraft(left int) int { return min(max(-left, 0), maxOverdraft) }

// advanceUrgent spends the reserve on a shard's urgent work that waits, oldest first. So none waits while anything is left of the reserve, and
// what comes then passes nothing of its own priority.
func (c *Core) advanceUrgent(r *replica) {
	if c.reserve <= 0 {
		return
	}
	r.queue.advance(func(w queued) bool {
		if !c.hasReserve(w.patience) {
			return false
		}
		c.spendReserve(w.Proposal)
		return true
	})
}

// hasReserve says whether new work of that patience may go with accepted work now.
func (c *Core) hasReserve(patience time.Duration) bool {
	return c.reserve > 0 && c.cfg.UrgentPatience > 0 && patience >= c.cfg.UrgentPatience
}

func (c *Core) spendReserve(p Proposal) {
	bytes := roomOf([]Proposal{p})
	c.reserve -= bytes
	c.freshRoom -= bytes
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
