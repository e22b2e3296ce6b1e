package replica

import (
	"context"
	"math"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// pressureInterval is how often the engine's write pressure is sampled while there are writes.
	pressureInterval = 250 * time.Millisecond
	// pressedBytes is the capacity for new work per pressureInterval under the lowest nonzero pressure. It is about
	// the peak rate of the machine described in docs/performance.md.
	pressedBytes = 4 << 20
	// maxOverdraft limits the overdraft that is carried over to the next interval, and thus how long it can delay new
	// work.
	maxOverdraft = 2 << 20
	// reserveBytes limits the capacity that each interval reserves for urgent work, even if other work has overdrawn
	// the rest. It is enough for about 300 small jobs.
	reserveBytes = 64 << 10
)

// SetRoom sets the capacity for new work: how many bytes may be admitted until the next call, or math.MaxInt for no
// limit. New work is still rejected when the queue delay is too long; see Config.Patience. While any capacity remains,
// each shard admits at least one command of any size, and the overdraft is subtracted from the next capacity.
//
// Half of the capacity, up to reserveBytes, is a reserve. While it lasts, urgent work is queued with accepted work,
// and so waits neither for an overdraft nor for less urgent work. The reserve can be overdrawn in the same way.
func (c *Core) SetRoom(bytes int) {
	if bytes == math.MaxInt {
		c.sheddableCapacity, c.reserve = bytes, 0
	} else {
		c.sheddableCapacity, c.reserve = bytes-overdraft(c.sheddableCapacity), min(bytes/2, reserveBytes)-overdraft(c.reserve)
	}
	c.reserveFirst++
	for i := range c.all {
		if r := c.all[(c.reserveFirst+i)%len(c.all)]; len(r.queue.sheddable.waiting) > 0 {
			c.advanceUrgent(r)
			c.markDirty(r)
		}
	}
}

// overdraft returns the deficit to carry over from an interval that ended with left bytes of capacity.
func overdraft(left int) int { return min(max(-left, 0), maxOverdraft) }

// advanceUrgent spends the reserve on a shard's queued urgent work, oldest first. No urgent work therefore waits while
// some reserve remains, so a new arrival cannot overtake work of its own priority.
func (c *Core) advanceUrgent(r *replica) {
	if c.reserve <= 0 {
		return
	}
	r.queue.advance(func(w queued) bool {
		if !c.hasReserve(w.maxDelay) {
			return false
		}
		c.spendReserve(w.Proposal)
		return true
	})
}

// hasReserve reports whether new work with the given maximum queue delay may use the reserve now.
func (c *Core) hasReserve(maxDelay time.Duration) bool {
	return c.reserve > 0 && c.cfg.UrgentPatience > 0 && maxDelay >= c.cfg.UrgentPatience
}

func (c *Core) spendReserve(p Proposal) {
	bytes := capacityUsed(p)
	c.reserve -= bytes
	c.sheddableCapacity -= bytes
}

// capacityUsed returns how much capacity the given new work consumes.
func capacityUsed(p Proposal) (bytes int) {
	return max(len(p.Encoded), len(p.Command.GetCreateJobs().GetItems())*fsm.LeastJobBytes)
}

// capacityUnder returns the capacity for new work at the given engine pressure, in percent. Without this limit, an
// engine that falls behind would soon stall all writes, and the loop with them.
func capacityUnder(percent int) int {
	if percent <= 0 {
		return math.MaxInt
	}
	return pressedBytes * max(0, 100-percent) / 100
}

// watchPressure samples the load on the engine and the node, and sets the capacity for new work. It samples after
// turns that wrote something, so that an idle store costs nothing, and continuously while the capacity is limited.
func (h *Host) watchPressure(ctx context.Context, engine store.Engine) error {
	sampled, worked := time.Now(), h.worked.Load()
	for capacity := math.MaxInt; ; {
		if capacity == math.MaxInt {
			select {
			case <-ctx.Done():
				return nil
			case <-h.turned:
			}
		}
		bytes := capacityUnder(engine.Metrics().Pressure)
		h.pressed.Store(bytes != math.MaxInt)
		if h.cfg.Room != nil {
			now, total := time.Now(), h.worked.Load()
			bytes = min(bytes, h.cfg.Room(min(1, float64(total-worked)/float64(max(now.Sub(sampled), 1)))))
			sampled, worked = now, total
		}
		h.mail.call(func(c *Core) { c.SetRoom(bytes) })
		capacity = bytes
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pressureInterval):
		}
	}
}
