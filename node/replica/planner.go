package replica

import (
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// Planner adds commands to entries just before they are cut. Its methods are called on the loop goroutine and must not block.
type Planner interface {
	// PlanEntries receives the result of Core.NextEntries, after the events and results of all earlier turns. What it passes to
	// Host.ProposeAll joins those entries, as far as it fits. It returns how soon it wants to be called again, even if no command is
	// queued. It is not called while every shard that the store serves has an entry in flight.
	PlanEntries(next map[uint32][]*storagev1.Command) time.Duration
	// PlanWanted returns the channel on which the planner requests an earlier call.
	PlanWanted() <-chan struct{}
}

// isPlannedClaim reports whether p is a claim from the Planner. It is never refused for overload, because a smaller command that follows it
// could then lease later jobs first. The planner bounds its claims to one entry's worth for each shard.
func isPlannedClaim(p shard.Command) bool { return p.Last && p.Command.GetClaim() != nil }

// NextEntries returns, by shard, the queued commands that the next turn would propose. isBusy means that the store serves shards and
// all of them have an entry in flight, so that a command loses nothing by being proposed later.
func (c *Core) NextEntries() (next map[uint32][]*storagev1.Command, isBusy bool) {
	c.admission.shareTurn()
	served, busy := 0, 0
	for _, r := range c.replicas.all {
		if r.lead == nil || !r.lead.established || r.split.sealReported {
			continue
		}
		served++
		if r.inflight != nil || r.hasResults {
			busy++
		} else if r.dirty && r.transferTicks == 0 {
			for _, p := range r.queue.proposals(r.queue.next(c.admission.sheddableShare)) {
				if next == nil {
					next = map[uint32][]*storagev1.Command{}
				}
				next[r.shard] = append(next[r.shard], p.Command)
			}
		}
	}
	return next, busy > 0 && busy == served
}

// planning tracks when the Planner wants to be called. It belongs to the loop.
type planning struct {
	timer *time.Timer
	// The planner wants a call when wanted or due fires. Both are nil from then until the call, so that further requests do not wake
	// the loop.
	wanted <-chan struct{}
	due    <-chan time.Time
}

func (p *planning) request() { p.wanted, p.due = nil, nil }

func (p *planning) isRequested() bool { return p.wanted == nil || len(p.wanted) > 0 }

// plan calls the planner if it has requested that or an entry is about to be cut, and queues its commands.
func (h *Host) plan() {
	planner, p := h.cfg.Planner, &h.planning
	if planner == nil || h.core.InFlight() >= maxTurnsInFlight {
		return
	}
	next, isBusy := h.core.NextEntries()
	if isBusy || len(next) == 0 && !p.isRequested() {
		return
	}
	began := time.Now()
	select {
	case <-planner.PlanWanted(): // this call serves the request
	default:
	}
	if sleep := planner.PlanEntries(next); p.timer == nil {
		p.timer = time.NewTimer(sleep)
	} else {
		p.timer.Reset(sleep)
	}
	p.wanted, p.due = planner.PlanWanted(), p.timer.C
	h.mail.drain(h.core)
	h.worked.Add(int64(time.Since(began)))
}
