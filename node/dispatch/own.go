package dispatch

import (
	"cmp"
	"math/bits"
)

// A key or tenant that is at its limit has fewer starts than its priorities have turns. Whichever of them came first after each release would have
// all the starts, and that is always the same one. So it takes the turns of any of them, and shares these among them by a ladder of its own.

const (
	// boundForMS is for how long after it was last held back a key or tenant counts as at its limit. Who waits longer than that waits for workers.
	boundForMS = 1000
	// maxOwnMissed is maxMissed among a party's own priorities.
	maxOwnMissed = 32
)

// ownLadder is the turns of a key's priorities in a shard's queue, or of a tenant's in a queue. It lives as long as one of these refers to it.
type ownLadder struct {
	ladder
	// waits are the ranks that had something when it was last looked at.
	waits uint16
	// queueTurn is which of the queue's turns a tenant had last; for that and unsteeredUntilMS see nextAmong.
	queueTurn        uint64
	unsteeredUntilMS int64
}

// joinLadder has all ranks at which a party waits share one ladder, and brings that up to date: one that any of them has, or a new one. ranks
// are where each keeps it; nil: the party does not wait there.
func (q *queue) joinLadder(ranks *[priorities]**ownLadder) *ownLadder {
	var own *ownLadder
	var waits uint16
	for rank, refers := range ranks {
		if refers != nil {
			waits |= 1 << rank
			own = cmp.Or(own, *refers)
		}
	}
	if own == nil {
		own = &ownLadder{}
		own.init(q.shares)
	} else if own.shares != q.shares {
		own.setShares(q.shares)
	}
	for _, refers := range ranks {
		if refers != nil {
			*refers = own
		}
	}
	own.change(own.waits, waits)
	own.waits = waits
	return own
}

// take takes a turn of a rank. The others are owed maxOwnMissed at most: they may have waited for workers, not for the limit.
func (own *ownLadder) take(rank int) {
	own.charge(rank)
	for i := range own.classes {
		c := &own.classes[i]
		c.pass = max(c.pass, own.turn.served-min(maxOwnMissed*c.step, own.turn.served))
	}
}

// tenantLadder is a tenant's, over all shards led here.
func (q *queue) tenantLadder(tenant string) *ownLadder {
	var ranks [priorities]**ownLadder
	for rank := range q.classes {
		if a := q.classes[rank].children[tenant]; a != nil && a.activeChildren > 0 {
			ranks[rank] = &a.own
		}
	}
	return q.joinLadder(&ranks)
}

// amongTenant is the band of a shard's queue from which something starts in a turn of t in b. Turns of a tenant that has a rate count also while it is not at
// that, as they steer where the rate goes. Locked.
func (fq *fairQueue) amongTenant(b *band, t *tenantStreams) *band {
	if t.heldMS == 0 {
		return b
	}
	sq := b.sq
	own := sq.queue.tenantLadder(t.name)
	if fq.isBound(t.heldMS) {
		b = sq.bands[own.next(sq.offeredOf(t.name))]
	}
	own.take(b.rank)
	own.queueTurn = sq.queue.turns
	return b
}

// offeredOf are the bands in which a tenant offers something.
func (sq *shardQueue) offeredOf(tenant string) (mask uint16) {
	for rest := sq.has; rest != 0; rest &= rest - 1 {
		rank := bits.TrailingZeros16(rest)
		if t := sq.bands[rank].tenants[tenant]; t != nil && t.at >= 0 {
			mask |= 1 << rank
		}
	}
	return mask
}

// amongKey is the stream from which something starts in a turn of s, and its band. Locked.
func (fq *fairQueue) amongKey(b *band, s *stream) (*band, *stream) {
	sq := b.sq
	if sq.has == 1<<b.rank && s.own == nil || !fq.isBound(s.heldMS) {
		return b, s
	}
	var streams [priorities]*stream
	var ranks [priorities]**ownLadder
	for rest := sq.has; rest != 0; rest &= rest - 1 {
		rank := bits.TrailingZeros16(rest)
		if other := sq.stream(rank, s.tenant.name, s.fairnessKey(b)); other != nil && other.at >= 0 {
			streams[rank], ranks[rank] = other, &other.own
		}
	}
	own := sq.queue.joinLadder(&ranks)
	rank := own.next(own.waits)
	own.take(rank)
	return sq.bands[rank], streams[rank]
}

// isBound says whether a party that was last held back at heldMS (0: never) counts as at its limit.
func (fq *fairQueue) isBound(heldMS int64) bool {
	return heldMS != 0 && fq.host.Now()-heldMS < boundForMS
}

// nextStream charges one turn.
func (fq *fairQueue) nextStream(b *band) (*band, *stream) {
	tenant := b.offers.first()
	b.sq.queue.charge(b.rank)
	tenant.turns.charge()
	if other := fq.amongTenant(b, tenant); other != b {
		b, tenant = other, other.tenants[tenant.name]
	}
	s := tenant.offers.first()
	s.key.charge()
	return fq.amongKey(b, s)
}
