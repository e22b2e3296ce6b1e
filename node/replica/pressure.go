package replica

import (
	"context"
	"math"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/shard"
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

// admission decides which commands may join the queues, and how much new work an entry may take from them.
type admission struct {
	cfg      *Config
	replicas *replicaSet
	// nowMS is the timestamp of the last turn.
	nowMS int64
	// acceptedMS is the timestamp of the last turn that found accepted work in a queue.
	acceptedMS int64
	// sheddableShare is how many bytes of new work one shard's entry may hold in this turn.
	sheddableShare int
	// sheddableCapacity is how many more bytes of new work all shards together may admit until the next SetRoom.
	sheddableCapacity int
	// reserve is how many more bytes of urgent work may be admitted until then, regardless of sheddableCapacity. Both
	// are negative when overdrawn.
	reserve int
	// reserveFirst selects the replica that is offered the reserve first. It advances with each SetRoom.
	reserveFirst int
	// queuedBytes is the size of the commands in all queues.
	queuedBytes int
}

// SetRoom sets the capacity for new work: how many bytes may be admitted until the next call, or math.MaxInt for no
// limit. New work is still rejected when the queue delay is too long; see Config.Patience. While any capacity remains,
// each shard admits at least one command of any size, and the overdraft is subtracted from the next capacity.
//
// Half of the capacity, up to reserveBytes, is a reserve. While it lasts, urgent work is queued with accepted work,
// and so waits neither for an overdraft nor for less urgent work. The reserve can be overdrawn in the same way.
func (c *Core) SetRoom(bytes int) { c.admission.setCapacity(bytes) }

func (a *admission) setCapacity(bytes int) {
	if bytes == math.MaxInt {
		a.sheddableCapacity, a.reserve = bytes, 0
	} else {
		a.sheddableCapacity, a.reserve = bytes-overdraft(a.sheddableCapacity), min(bytes/2, reserveBytes)-overdraft(a.reserve)
	}
	a.reserveFirst++
	for i := range a.replicas.all {
		if r := a.replicas.all[(a.reserveFirst+i)%len(a.replicas.all)]; len(r.queue.sheddable.waiting) > 0 {
			a.advanceUrgent(r)
			a.replicas.markDirty(r)
		}
	}
}

// overdraft returns the deficit to carry over from an interval that ended with left bytes of capacity.
func overdraft(left int) int { return min(max(-left, 0), maxOverdraft) }

// advanceUrgent spends the reserve on a shard's queued urgent work, oldest first. No urgent work therefore waits while
// some reserve remains, so a new arrival cannot overtake work of its own priority.
func (a *admission) advanceUrgent(r *replica) {
	if a.reserve <= 0 {
		return
	}
	r.queue.advance(func(w queued) bool {
		if !a.hasReserve(w.maxDelay) {
			return false
		}
		a.spendReserve(w.proposal)
		return true
	})
}

// hasReserve reports whether new work with the given maximum queue delay may use the reserve now.
func (a *admission) hasReserve(maxDelay time.Duration) bool {
	return a.reserve > 0 && a.cfg.UrgentPatience > 0 && maxDelay >= a.cfg.UrgentPatience
}

func (a *admission) spendReserve(p shard.Command) {
	bytes := capacityUsed(p)
	a.reserve -= bytes
	a.sheddableCapacity -= bytes
}

// enqueue adds a proposal to its lane, and reports whether there was capacity for it.
func (a *admission) enqueue(r *replica, p shard.Command) bool {
	if isPlannedClaim(p) {
		return a.push(r, p, 0, math.MaxInt, math.MaxInt)
	}
	maxDelay, capacity := a.cfg.maxDelay(p.Command), a.cfg.StoreQueueBytes-a.queuedBytes
	if maxDelay > 0 {
		capacity -= a.cfg.StoreQueueBytes / reservedDivisor
	}
	isReserved := a.hasReserve(maxDelay)
	if isReserved {
		maxDelay = 0
	}
	if len(p.Encoded) > capacity || !a.push(r, p, maxDelay, a.cfg.QueueCommands, a.cfg.laneBytes(len(a.replicas.all))) {
		return false
	}
	if isReserved {
		a.spendReserve(p)
	}
	return true
}

func (a *admission) push(r *replica, p shard.Command, maxDelay time.Duration, maxCommands, maxBytes int) bool {
	ok := r.queue.push(p, maxDelay, maxCommands, maxBytes, a.nowMS)
	if ok {
		a.queuedBytes += len(p.Encoded)
	}
	return ok
}

// dequeue removes the commands of a proposed entry from the queue, and charges for its new work.
func (a *admission) dequeue(r *replica, cut cut) {
	for _, w := range r.queue.sheddable.waiting[:cut.sheddable] {
		a.sheddableCapacity -= capacityUsed(w.proposal)
	}
	r.queue.drop(cut)
	a.queuedBytes -= cut.bytes()
}

// takeQueue empties the replica's queue and returns its proposals.
func (a *admission) takeQueue(r *replica) (taken []shard.Command) {
	for _, l := range []lane{r.queue.accepted, r.queue.sheddable} {
		for _, p := range l.waiting {
			taken = append(taken, p.proposal)
		}
		a.queuedBytes -= l.bytes
	}
	r.queue = queue{}
	return taken
}

// shareTurn divides a turn's budget for new work among the shards that have some queued.
func (a *admission) shareTurn() {
	shards := 0
	for _, r := range a.replicas.all {
		if len(r.queue.accepted.waiting) > 0 {
			a.acceptedMS = a.nowMS
		}
		if len(r.queue.sheddable.waiting) > 0 {
			shards++
		}
	}
	bytes := sheddableTurnBytes
	if a.nowMS-a.acceptedMS > quietMS {
		bytes = sheddableOnlyTurnBytes
	}
	a.sheddableShare = min(bytes, a.sheddableCapacity) / max(1, shards)
}

// capacityUsed returns how much capacity the given new work consumes.
func capacityUsed(p shard.Command) (bytes int) {
	return max(len(p.Encoded), len(p.Command.GetCreateJobs().GetItems())*bound.LeastJobBytes)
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
		// Rounding makes the samples share their wake-ups with the dispatcher's ticks. clock.Next could leave too little time to measure.
		next := time.Now().Add(pressureInterval).Round(pressureInterval)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(time.Until(next)):
		}
	}
}
