package ready

import (
	"math"
	"math/bits"
	"slices"

	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
)

// A limit's coordinator divides permits evenly among the shards that request them and knows nothing about fair
// queueing. That is fair only if every class has work in every shard. Otherwise a leader reports which of its shards
// hold a class with a deficit, and the coordinator gives those shards the permits of all that leader's shards (ADR
// 0024).

// overduePicks is how many picks a class may miss for lack of permits before other shards give up theirs. It is more
// than one because permits are unusable while they move.
const overduePicks = 8

// addQueueDeficits marks, in the wants for a queue's limit, the shards that have a deficit or are passed over.
func (lm *Limiter) addQueueDeficits(q *Queue, wants []shares.Want) {
	var waiting []*shardQueue
	var waits uint16
	for _, sh := range lm.ix.shards {
		if sq := sh.queues[q.name]; sh.serving && sq != nil && sq.has != 0 {
			waiting, waits = append(waiting, sq), waits|sq.has
		}
	}
	if waits == 0 {
		return
	}
	rank := q.order.Next(waits)
	inDeficit := q.inDeficit(waiting, rank)
	// More permits do not help a shard that has unused ones.
	throttled := filter(inDeficit, func(sq *shardQueue) bool { return sq.mask == 0 })
	var passed []*shardQueue
	if len(throttled) > 0 && len(inDeficit) < len(waiting) {
		passed = inDeficit
	} else {
		passed, inDeficit = passedOver(waiting, rank), nil
	}
	// Concurrency may take long to free up, and the rate must not sit unused meanwhile.
	lacksRate := slices.ContainsFunc(throttled, func(sq *shardQueue) bool { return sq.shard.permits.HasConcurrency(shares.Queue(q.name)) })
	for i := range wants {
		w := &wants[i]
		w.PassedOver, w.OwedConcurrency = hasShard(passed, w.Shard), hasShard(inDeficit, w.Shard)
		w.OwedParts = w.OwedConcurrency && lacksRate
	}
	shares.AdjustAges(wants, q.timeSlice.LastEnd(q.order.Picks(), lm.cfg.NowMS()), priorities-1-rank)
}

func hasShard(all []*shardQueue, shard uint32) bool {
	return slices.ContainsFunc(all, func(sq *shardQueue) bool { return sq.shard.id == shard })
}

// inDeficit returns the shardQueues in which a class is overdue. With strict priorities only the next rank counts, and
// if nothing in it is overdue, every shardQueue that has that rank is returned.
func (q *Queue) inDeficit(waiting []*shardQueue, next int) []*shardQueue {
	if !q.order.IsStrict() {
		return filter(waiting, (*shardQueue).isOverdue)
	}
	withRank := filter(waiting, func(sq *shardQueue) bool { return sq.has&(1<<next) != 0 })
	if overdue := filter(withRank, func(sq *shardQueue) bool { return sq.levels[next].isOverdue() }); len(overdue) > 0 {
		return overdue
	}
	return withRank
}

// isOverdue reports whether a priority, tenant or fairness key with work here has missed at least overduePicks picks.
func (sq *shardQueue) isOverdue() bool {
	for rest := sq.has; rest != 0; rest &= rest - 1 {
		if rank := bits.TrailingZeros16(rest); sq.queue.order.Account(rank).Missed() >= overduePicks || sq.levels[rank].isOverdue() {
			return true
		}
	}
	return false
}

// isOverdue reports whether the level's next tenant, or any tenant's next key, is overdue. All tenants' keys are
// checked because a tenant that is served in other shards never becomes next here.
func (lvl *Level) isOverdue() bool {
	return lvl.offers.First().Account.Missed() >= overduePicks || slices.ContainsFunc(lvl.offers, (*tenantFlows).hasOverdueKey)
}

// hasOverdueKey reports whether the tenant's next key is overdue. It is false while a window rotates through the keys.
func (t *tenantFlows) hasOverdueKey() bool {
	return !t.unloaded.some && t.offers.First().Account.Missed() >= overduePicks
}

// tenantInLevel pairs a tenant's flows with the level that holds them.
type tenantInLevel struct {
	*tenantFlows
	level *Level
}

// addTenantDeficits is the equivalent of addQueueDeficits for a tenant's rate. Each of the tenant's queues that has
// workers marks the shards that hold its next pick, so that no queue keeps the rate from another queue's shards.
func (lm *Limiter) addTenantDeficits(tenant string, wants []shares.Want) {
	now, waiting := lm.cfg.Clock(), map[*Queue][]tenantInLevel{}
	for _, sh := range lm.ix.shards {
		for t, lvl := range sh.throttled.rated[tenant] {
			if q := lvl.sq.queue; sh.serving && len(t.offers) > 0 && q.workers.HasWorkers(now) {
				waiting[q] = append(waiting[q], tenantInLevel{t, lvl})
			}
		}
	}
	inDeficit := map[uint32]bool{}
	for q, levels := range waiting {
		for _, t := range lm.nextForTenant(q, levels) {
			inDeficit[t.level.sq.shard.id] = true
		}
	}
	if !slices.ContainsFunc(wants, func(w shares.Want) bool { return w.Parts && !inDeficit[w.Shard] }) {
		return
	}
	for i := range wants {
		wants[i].OwedParts = inDeficit[wants[i].Shard]
	}
}

// nextForTenant returns the levels of the tenant's next priority, narrowed to those with a key in deficit if there are
// any. If that priority has left the rate unused while other tenants had many picks, it returns all the tenant's levels
// for timing.UnsteeredMS, so that the other priorities are not blocked as well.
func (lm *Limiter) nextForTenant(q *Queue, waiting []tenantInLevel) []tenantInLevel {
	var waits uint16
	for _, t := range waiting {
		waits |= 1 << t.level.rank
	}
	own, nowMS := q.order.OfTenant(waiting[0].name), lm.cfg.NowMS()
	rank := own.Next(waits)
	next := filter(waiting, func(t tenantInLevel) bool { return t.level.rank == rank })
	spares := func(t tenantInLevel) bool { return t.IsOffered() && !lm.atLimit(t.throttledMS) }
	if q.order.Picks()-own.QueuePick >= overduePicks && slices.ContainsFunc(next, spares) {
		own.UnsteeredUntilMS = nowMS + timing.UnsteeredMS
	}
	if nowMS < own.UnsteeredUntilMS {
		return waiting
	}
	if overdue := filter(next, lm.keyHasDeficit); len(overdue) > 0 {
		return overdue
	}
	return next
}

// keyHasDeficit reports whether a tenant's next key has a deficit. A key that is throttled by its own limit loses its
// missed picks at each start, so it counts as soon as it is next.
func (lm *Limiter) keyHasDeficit(t tenantInLevel) bool {
	next := t.offers.First()
	return t.hasOverdueKey() || !t.unloaded.some && lm.atLimit(next.throttledMS) && !next.Account.IsAhead()
}

func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(e T) bool { return !keep(e) })
}

// passedOver returns the shardQueues that would supply the next pick if there were no limits: those with the given rank
// whose next tenant is furthest behind. It returns nil if any of them has permits.
func passedOver(waiting []*shardQueue, rank int) (next []*shardQueue) {
	epoch, permitted := uint64(math.MaxUint64), false
	for _, sq := range waiting {
		if sq.has&(1<<rank) == 0 {
			continue
		}
		switch first := sq.levels[rank].offers.First().Account.Epoch(); {
		case first > epoch:
			continue
		case first < epoch:
			epoch, permitted, next = first, false, nil
		}
		permitted = permitted || sq.shard.permits.HasPermits(shares.Queue(sq.queue.name))
		next = append(next, sq)
	}
	if permitted {
		return nil
	}
	return next
}
