package dispatch

import (
	"math"
	"math/bits"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
)

// A limit's coordinator divides permits evenly among the shards that request them and knows nothing about fair
// queueing. That is fair only if every class has work in every shard. Otherwise a leader reports which of its shards
// hold a class with a deficit, and the coordinator gives those shards the permits of all that leader's shards (ADR
// 0024).

// overduePicks is how many picks a class may miss for lack of permits before other shards give up theirs. It is more
// than one because permits are unusable while they move.
const overduePicks = 8

// timeSliceMS is the length of a timeSlice. It equals the time for which the coordinator lets a shard keep a grant.
const timeSliceMS = fsm.SliceMS

// unsteeredMS is how long a tenant's rate rotates among all its shards after its next priority has left the rate
// unused.
const unsteeredMS = 10 * fsm.SliceMS

// addQueueDeficits marks, in the wants for a queue's limit, the shards that have a deficit or are passed over. The caller must hold the lock.
func (lim *limiter) addQueueDeficits(q *queue, wants []Want) {
	var waiting []*shardQueue
	var waits uint16
	for _, sh := range lim.shards.led {
		if sq := sh.queues[q.name]; sh.ready && sq != nil && sq.has != 0 {
			waiting, waits = append(waiting, sq), waits|sq.has
		}
	}
	if waits == 0 {
		return
	}
	rank := q.next(waits)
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
	lacksRate := slices.ContainsFunc(throttled, (*shardQueue).hasConcurrency)
	for i := range wants {
		w := &wants[i]
		w.PassedOver, w.OwedConcurrency = hasShard(passed, w.Shard), hasShard(inDeficit, w.Shard)
		w.OwedParts = w.OwedConcurrency && lacksRate
	}
	adjustAges(wants, q.timeSlice.lastEnd(q.picks, lim.host.Now()), priorities-1-rank)
}

func hasShard(all []*shardQueue, shard uint32) bool {
	return slices.ContainsFunc(all, func(sq *shardQueue) bool { return sq.shard.id == shard })
}

// inDeficit returns the shardQueues in which a class is overdue. With strict priorities only the next rank counts, and
// if nothing in it is overdue, every shardQueue that has that rank is returned.
func (q *queue) inDeficit(waiting []*shardQueue, next int) []*shardQueue {
	if !q.shares.Strict {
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
		if rank := bits.TrailingZeros16(rest); sq.queue.accounts[rank].missed() >= overduePicks || sq.levels[rank].isOverdue() {
			return true
		}
	}
	return false
}

// isOverdue reports whether the level's next tenant, or any tenant's next key, is overdue. All tenants' keys are
// checked because a tenant that is served in other shards never becomes next here.
func (lvl *priorityLevel) isOverdue() bool {
	return lvl.offers.first().acct.missed() >= overduePicks || slices.ContainsFunc(lvl.offers, (*tenantFlows).hasOverdueKey)
}

// hasOverdueKey reports whether the tenant's next key is overdue. It is false while a window rotates through the keys.
func (t *tenantFlows) hasOverdueKey() bool {
	return !t.unloaded.some && t.offers.first().key.missed() >= overduePicks
}

// hasConcurrency reports whether the concurrency limit allows one more execution in this shard, ignoring the rate.
// The caller must hold the lock.
func (sq *shardQueue) hasConcurrency() bool {
	sh, name := sq.shard, queueLimit(sq.queue.name)
	l := sh.limitsOf(name)
	return l.GetConcurrency() == 0 || int(sh.permitsOf(name, l).GetConcurrency()) > sh.limits.running.limits[name]+sh.limits.picked.limits[name]
}

// tenantInLevel pairs a tenant's flows with the level that holds them.
type tenantInLevel struct {
	*tenantFlows
	level *priorityLevel
}

// addTenantDeficits is the equivalent of addQueueDeficits for a tenant's rate. Each of the tenant's queues that has
// workers marks the shards that hold its next pick, so that no queue keeps the rate from another queue's shards.
// The caller must hold the lock.
func (lim *limiter) addTenantDeficits(tenant string, wants []Want) {
	now, waiting := lim.cfg.Clock(), map[*queue][]tenantInLevel{}
	for _, sh := range lim.shards.led {
		for t, lvl := range sh.limits.rated[tenant] {
			if q := lvl.sq.queue; sh.ready && len(t.offers) > 0 && q.hasWorkers(now) {
				waiting[q] = append(waiting[q], tenantInLevel{t, lvl})
			}
		}
	}
	inDeficit := map[uint32]bool{}
	for q, levels := range waiting {
		for _, t := range lim.nextForTenant(q, levels) {
			inDeficit[t.level.sq.shard.id] = true
		}
	}
	if !slices.ContainsFunc(wants, func(w Want) bool { return w.Parts && !inDeficit[w.Shard] }) {
		return
	}
	for i := range wants {
		wants[i].OwedParts = inDeficit[wants[i].Shard]
	}
}

// nextForTenant returns the levels of the tenant's next priority, narrowed to those with a key in deficit if there are
// any. If that priority has left the rate unused while other tenants had many picks, it returns all the tenant's levels
// for unsteeredMS, so that the other priorities are not blocked as well. The caller must hold the lock.
func (lim *limiter) nextForTenant(q *queue, waiting []tenantInLevel) []tenantInLevel {
	var waits uint16
	for _, t := range waiting {
		waits |= 1 << t.level.rank
	}
	own, nowMS := q.tenantScheduler(waiting[0].name), lim.host.Now()
	rank := own.next(waits)
	next := filter(waiting, func(t tenantInLevel) bool { return t.level.rank == rank })
	spares := func(t tenantInLevel) bool { return t.at >= 0 && !lim.fair.atLimit(t.throttledMS) }
	if q.picks-own.queuePick >= overduePicks && slices.ContainsFunc(next, spares) {
		own.unsteeredUntilMS = nowMS + unsteeredMS
	}
	if nowMS < own.unsteeredUntilMS {
		return waiting
	}
	if overdue := filter(next, lim.keyHasDeficit); len(overdue) > 0 {
		return overdue
	}
	return next
}

// keyHasDeficit reports whether a tenant's next key has a deficit. A key that is throttled by its own limit loses its
// missed picks at each start, so it counts as soon as it is next. The caller must hold the lock.
func (lim *limiter) keyHasDeficit(t tenantInLevel) bool {
	next := t.offers.first()
	return t.hasOverdueKey() || !t.unloaded.some && lim.fair.atLimit(next.throttledMS) && next.key.pass <= t.acct.served
}

func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(e T) bool { return !keep(e) })
}

// timeSlice is the period during which a leader that has started picking keeps its position among the leaders that
// compete for permits. Permits can then move between its shards without being lost to another leader at the first move.
// The zero value is ready to use.
type timeSlice struct {
	// picks is the queue's pick count at the last call to lastEnd.
	picks uint64
	// beganMS is 0 between time slices.
	beganMS, endedMS int64
}

// lastEnd updates the time slice from the queue's current pick count and returns when the last one ended.
func (s *timeSlice) lastEnd(picks uint64, nowMS int64) int64 {
	switch {
	case s.beganMS == 0 && picks != s.picks:
		s.beganMS = nowMS
	case s.beganMS != 0 && nowMS-s.beganMS >= timeSliceMS:
		s.beganMS, s.endedMS = 0, s.beganMS+timeSliceMS
	}
	s.picks = picks
	return s.endedMS
}

// adjustAges makes leaders alternate. The coordinator serves the oldest want first, so passed-over shards report that
// they have waited only since this leader's last time slice, plus one time slice for each step of the next priority.
// Their order among themselves is preserved.
func adjustAges(wants []Want, sliceEndMS int64, priority int) {
	oldestMS, firstMS := int64(math.MaxInt64), int64(math.MaxInt64)
	for _, w := range wants {
		oldestMS = min(oldestMS, w.OldestMS)
		if w.PassedOver {
			firstMS = min(firstMS, w.OldestMS)
		}
	}
	for i, w := range wants {
		if w.PassedOver {
			wants[i].OldestMS = max(oldestMS, sliceEndMS) - int64(priority)*timeSliceMS + w.OldestMS - firstMS
		}
	}
}

// passedOver returns the shardQueues that would supply the next pick if there were no limits: those with the given rank
// whose next tenant is furthest behind. It returns nil if any of them has permits.
func passedOver(waiting []*shardQueue, rank int) (next []*shardQueue) {
	epoch, permitted := uint64(math.MaxUint64), false
	for _, sq := range waiting {
		if sq.has&(1<<rank) == 0 {
			continue
		}
		switch first := sq.levels[rank].offers.first().acct.epoch(); {
		case first > epoch:
			continue
		case first < epoch:
			epoch, permitted, next = first, false, nil
		}
		permitted = permitted || sq.shard.hasPermits(queueLimit(sq.queue.name))
		next = append(next, sq)
	}
	if permitted {
		return nil
	}
	return next
}
