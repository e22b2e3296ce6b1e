package dispatch

import (
	"math"
	"math/bits"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
)

// The keeper of a limit deals permits out evenly among the shards that want them, and knows nothing of turns. That gives everybody their
// share while all parties are in all shards. Where they are not, a leader says in which of its shards turns are owed, and the keeper
// gives those what the leader's shards have together (ADR 0024).

// overdueTurns is how many turns of its own a party may miss for want of permits before other shards give theirs up. Each move leaves
// permits unused for a while.
const overdueTurns = 8

// spellMS is how long a spell lasts: as long as the keeper lets a shard keep what it got.
const spellMS = fsm.SliceMS

// unsteeredMS is for how long a tenant's rate goes round its shards after the priority that was next has left it unused.
const unsteeredMS = 10 * fsm.SliceMS

// wantInTurn adds to what the shards led here want of a queue's limit where turns are owed. Locked.
func (lim *limiter) wantInTurn(q *queue, wants []Want) {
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
	owed := q.owed(waiting, rank)
	// A shard that has permits to spare is not helped by more.
	held := filter(owed, func(sq *shardQueue) bool { return sq.mask == 0 })
	var passed []*shardQueue
	if len(held) > 0 && len(owed) < len(waiting) {
		passed = owed
	} else {
		passed, owed = passedOver(waiting, rank), nil
	}
	// It may be long until concurrency comes free, and the rate must not wait with it.
	lacksRate := slices.ContainsFunc(held, (*shardQueue).hasConcurrency)
	for i := range wants {
		w := &wants[i]
		w.PassedOver, w.OwedConcurrency = hasShard(passed, w.Shard), hasShard(owed, w.Shard)
		w.OwedParts = w.OwedConcurrency && lacksRate
	}
	waitSince(wants, q.spell.lastEnd(q.turns, lim.host.Now()), priorities-1-rank)
}

func hasShard(all []*shardQueue, shard uint32) bool {
	return slices.ContainsFunc(all, func(sq *shardQueue) bool { return sq.shard.id == shard })
}

// owed are the shards in which somebody waits who has missed many turns. Of strict priorities only the rank that is next counts, and that always.
func (q *queue) owed(waiting []*shardQueue, next int) []*shardQueue {
	if !q.shares.Strict {
		return filter(waiting, (*shardQueue).isOverdue)
	}
	withRank := filter(waiting, func(sq *shardQueue) bool { return sq.has&(1<<next) != 0 })
	if overdue := filter(withRank, func(sq *shardQueue) bool { return sq.bands[next].isOverdue() }); len(overdue) > 0 {
		return overdue
	}
	return withRank
}

// isOverdue says whether a priority, tenant or fairness key that waits here has missed many turns.
func (sq *shardQueue) isOverdue() bool {
	for rest := sq.has; rest != 0; rest &= rest - 1 {
		if rank := bits.TrailingZeros16(rest); sq.queue.classes[rank].missed() >= overdueTurns || sq.bands[rank].isOverdue() {
			return true
		}
	}
	return false
}

// isOverdue says the same of the tenant that is next in a band, and of each tenant's next key: one that has its turns elsewhere is never next here.
func (b *band) isOverdue() bool {
	return b.offers.first().turns.missed() >= overdueTurns || slices.ContainsFunc(b.offers, (*tenantStreams).hasOverdueKey)
}

// hasOverdueKey says the same of a tenant's next key, unless a window goes round its keys.
func (t *tenantStreams) hasOverdueKey() bool {
	return !t.unseen.some && t.offers.first().key.missed() >= overdueTurns
}

// hasConcurrency says whether one more could run here, the rate aside. Locked.
func (sq *shardQueue) hasConcurrency() bool {
	sh, name := sq.shard, queueLimit(sq.queue.name)
	l := sh.limitsOf(name)
	return l.GetConcurrency() == 0 || int(sh.permitsOf(name, l).GetConcurrency()) > sh.limits.running.limits[name]+sh.limits.picked.limits[name]
}

// tenantInBand is what a tenant has of a priority in a shard's queue.
type tenantInBand struct {
	*tenantStreams
	band *band
}

// tenantWantsInTurn is wantInTurn for a tenant's rate. Each of its queues that has workers names the shards in which its next turn waits, so that none
// keeps the rate from another's shards. Locked.
func (lim *limiter) tenantWantsInTurn(tenant string, wants []Want) {
	now, waiting := lim.cfg.Clock(), map[*queue][]tenantInBand{}
	for _, sh := range lim.shards.led {
		for t, b := range sh.limits.rated[tenant] {
			if q := b.sq.queue; sh.ready && len(t.offers) > 0 && q.hasWorkers(now) {
				waiting[q] = append(waiting[q], tenantInBand{t, b})
			}
		}
	}
	owed := map[uint32]bool{}
	for q, bands := range waiting {
		for _, t := range lim.nextAmong(q, bands) {
			owed[t.band.sq.shard.id] = true
		}
	}
	if !slices.ContainsFunc(wants, func(w Want) bool { return w.Parts && !owed[w.Shard] }) {
		return
	}
	for i := range wants {
		wants[i].OwedParts = owed[wants[i].Shard]
	}
}

// nextAmong are the bands of a tenant's next priority, and of these those with a key that is owed turns, if any has one. Once that priority has left
// the rate unused while other tenants had many turns, they are all its bands for a while: its other priorities would wait with it. Locked.
func (lim *limiter) nextAmong(q *queue, waiting []tenantInBand) []tenantInBand {
	var waits uint16
	for _, t := range waiting {
		waits |= 1 << t.band.rank
	}
	own, nowMS := q.tenantLadder(waiting[0].name), lim.host.Now()
	rank := own.next(waits)
	next := filter(waiting, func(t tenantInBand) bool { return t.band.rank == rank })
	spares := func(t tenantInBand) bool { return t.at >= 0 && !lim.fair.isBound(t.heldMS) }
	if q.turns-own.queueTurn >= overdueTurns && slices.ContainsFunc(next, spares) {
		own.unsteeredUntilMS = nowMS + unsteeredMS
	}
	if nowMS < own.unsteeredUntilMS {
		return waiting
	}
	if overdue := filter(next, lim.owesKey); len(overdue) > 0 {
		return overdue
	}
	return next
}

// owesKey says whether a tenant's next key is owed turns. One that its own limit holds back forgets those that it has missed with each start, so
// it is owed as soon as it is next. Locked.
func (lim *limiter) owesKey(t tenantInBand) bool {
	next := t.offers.first()
	return t.hasOverdueKey() || !t.unseen.some && lim.fair.isBound(next.heldMS) && next.key.pass <= t.turns.served
}

func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(e T) bool { return !keep(e) })
}

// spell is the time for which a leader that has begun to take turns keeps its place among the leaders: permits move between its shards
// meanwhile, and do not leave with the first move. The zero value is ready to use.
type spell struct {
	// turns is how many the queue had taken here when it was last looked at.
	turns uint64
	// beganMS is 0 between two spells.
	beganMS, endedMS int64
}

// lastEnd is when the last spell ended, given how many turns the queue has taken by now.
func (s *spell) lastEnd(turns uint64, nowMS int64) int64 {
	switch {
	case s.beganMS == 0 && turns != s.turns:
		s.beganMS = nowMS
	case s.beganMS != 0 && nowMS-s.beganMS >= spellMS:
		s.beganMS, s.endedMS = 0, s.beganMS+spellMS
	}
	s.turns = turns
	return s.endedMS
}

// waitSince has leaders take turns. The keeper goes by age, so those that are passed over here say that they wait only since this leader's last spell,
// in their order, and a spell longer for each step of the priority that is next.
func waitSince(wants []Want, spellEndMS int64, priority int) {
	oldestMS, firstMS := int64(math.MaxInt64), int64(math.MaxInt64)
	for _, w := range wants {
		oldestMS = min(oldestMS, w.OldestMS)
		if w.PassedOver {
			firstMS = min(firstMS, w.OldestMS)
		}
	}
	for i, w := range wants {
		if w.PassedOver {
			wants[i].OldestMS = max(oldestMS, spellEndMS) - int64(priority)*spellMS + w.OldestMS - firstMS
		}
	}
}

// passedOver are those of a queue's shards that have what is next in turn, limits aside, if none of those that have permits has any of
// that: of its rank, and of a tenant as far behind.
func passedOver(waiting []*shardQueue, rank int) (next []*shardQueue) {
	lap, permitted := uint64(math.MaxUint64), false
	for _, sq := range waiting {
		if sq.has&(1<<rank) == 0 {
			continue
		}
		switch first := sq.bands[rank].offers.first().turns.lap(); {
		case first > lap:
			continue
		case first < lap:
			lap, permitted, next = first, false, nil
		}
		permitted = permitted || sq.shard.hasPermits(queueLimit(sq.queue.name))
		next = append(next, sq)
	}
	if permitted {
		return nil
	}
	return next
}
