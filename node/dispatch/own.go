package dispatch

import (
	"cmp"
	"math/bits"
)

// A key or tenant that is at its limit has fewer starts than its priorities have turns. Whichever of them came first after each release would have
// all the starts, and that is always the same one. So it takes the turns of any of them, and shares these among them by a ladder of its own.

// boundForMS is for how long after it was last held back a key or tenant counts as at its limit. Who waits longer than that waits for workers.
const boundForMS = 1000

// ownLadder is the turns of a key's priorities in a shard's queue, or of a tenant's in a queue. It lives as long as one of these refers to it.
type ownLadder struct {
	ladder
	// waits are the ranks that had something when it was last looked at.
	waits uint16
}

// ownLadderOf is that to which a party's ranks refer, those that wait; they all do from now on.
func (q *queue) ownLadderOf(ranks *[priorities]**ownLadder) *ownLadder {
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

// take takes the next turn among the ranks of mask.
func (own *ownLadder) take(mask uint16) (rank int) {
	rank = own.next(mask)
	own.charge(rank)
	return rank
}

// tenantLadder is a tenant's, over all shards led here.
func (q *queue) tenantLadder(tenant string) *ownLadder {
	var ranks [priorities]**ownLadder
	for rank := range q.classes {
		if a := q.classes[rank].children[tenant]; a != nil && a.activeChildren > 0 {
			ranks[rank] = &a.own
		}
	}
	return q.ownLadderOf(&ranks)
}

// amongTenant is the band of a shard's queue from which something starts in a turn of t in b. Locked.
func (d *Dispatcher) amongTenant(b *band, t *tenantStreams) *band {
	if !d.isBound(t.heldMS) {
		return b
	}
	sq, offered := b.sq, uint16(0)
	for rest := sq.has; rest != 0; rest &= rest - 1 {
		rank := bits.TrailingZeros16(rest)
		if other := sq.bands[rank].tenants[t.name]; other != nil && other.at >= 0 {
			offered |= 1 << rank
		}
	}
	return sq.bands[sq.queue.tenantLadder(t.name).take(offered)]
}

// amongKey is the stream from which something starts in a turn of s, and its band. Locked.
func (d *Dispatcher) amongKey(b *band, s *stream) (*band, *stream) {
	sq := b.sq
	if sq.has == 1<<b.rank && s.own == nil || !d.isBound(s.heldMS) {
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
	own := sq.queue.ownLadderOf(&ranks)
	rank := own.take(own.waits)
	return sq.bands[rank], streams[rank]
}

// isBound says whether what was last held back then, 0: never, is at its limit.
func (d *Dispatcher) isBound(heldMS int64) bool {
	return heldMS != 0 && d.host.Now()-heldMS < boundForMS
}
